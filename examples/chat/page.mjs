// Follows all rooms over one connection, and loads older messages on scroll.
import { DurableStream, stream } from "/client.js";

/** @typedef {{ offset: string, time: string | null, value: { text: string } }} Envelope */
/** @typedef {{ stream?: string, incarnation: string, offset: string, error?: string, data?: Envelope[] }} Item */

const PAGE = "50";

/** @type {{ server: string, token?: string, rooms: string[] }} */
const { server, token, rooms: names } = await (await fetch("/settings")).json();
const headers = token ? { authorization: `Bearer ${token}` } : {};
const [nav, main, form, state] = ["nav", "main", "form", "#state"].map((selector) => document.querySelector(selector));

/** @param {Error} error */
const report = (error) => { state.textContent = error.message; };

/** @param {Envelope} message */
function render({ time, value }) {
  const item = document.createElement("li");
  const stamp = Object.assign(document.createElement("time"), { textContent: time ? new Date(time).toLocaleTimeString() : "" });
  item.append(stamp, Object.assign(document.createElement("span"), { textContent: value?.text }));
  return item;
}

class Room {
  list = document.createElement("ol");
  button = document.createElement("button");
  unread = 0;
  isLoading = false;
  /** @type {string | undefined} Offsets are valid within this incarnation only. */
  incarnation;
  /** @type {string | undefined} The offset of the oldest message shown, unless there is no older one. */
  before;

  /** @param {string} name */
  constructor(name) {
    this.name = name;
    this.url = `${server}/v1/stream/${name}`;
    this.list.addEventListener("scroll", () => { if (this.list.scrollTop < 100) this.loadOlder().catch(report); });
    this.button.addEventListener("click", () => this.open());
    this.setUnread(0);
    nav.append(this.button);
  }

  open() {
    current = this;
    for (const room of rooms) room.button.ariaPressed = String(room === this);
    main.replaceChildren(this.list);
    this.list.scrollTop = this.list.scrollHeight;
    this.setUnread(0);
  }

  /** @param {number} count */
  setUnread(count) {
    this.unread = count;
    this.button.textContent = this.name.split("/")[1] + (count ? ` (${count})` : "");
  }

  /**
   * Discards what is shown, and continues at this position.
   * @param {string} [incarnation]
   * @param {string} [offset]
   */
  reset(incarnation, offset) {
    Object.assign(this, { incarnation, before: offset });
    this.list.replaceChildren();
    this.setUnread(0);
  }

  /** @param {Item} item */
  receive({ incarnation, offset, data = [] }) {
    if (incarnation !== this.incarnation) this.reset(incarnation, offset);
    const { scrollTop, clientHeight, scrollHeight } = this.list;
    for (const message of data) this.list.append(render(message));
    if (scrollTop + clientHeight >= scrollHeight - 20) this.list.scrollTop = this.list.scrollHeight;
    if (this !== current) this.setUnread(this.unread + data.length);
  }

  async loadOlder() {
    const { incarnation, before } = this;
    if (!before || this.isLoading) return;
    this.isLoading = true;
    try {
      const response = await stream({
        url: this.url,
        params: { tail: PAGE, before, envelope: "true" },
        // The response is 412 if the room was recreated meanwhile.
        headers: { ...headers, "stream-incarnation": incarnation },
        live: false,
        warnOnHttp: false,
      });
      const messages = await response.json();
      if (incarnation !== this.incarnation) return;
      const start = response.headers.get("stream-offset");
      this.before = start === response.headers.get("stream-earliest-offset") ? undefined : start;
      const height = this.list.scrollHeight;
      this.list.prepend(...messages.map(render));
      this.list.scrollTop += this.list.scrollHeight - height;
    } catch (error) {
      // The older messages are gone. The live connection reports a deletion.
      if (![404, 410, 412].includes(error.status)) throw error;
    } finally {
      this.isLoading = false;
    }
  }
}

/** @param {string} [lastId] */
function follow(lastId) {
  const query = new URLSearchParams([...names.map((name) => ["stream", name]), ["offset", "-1"], ["tail", PAGE], ["envelope", "true"]]);
  if (token) query.set("access_token", token);
  if (lastId) query.set("last_event_id", lastId);
  const events = new EventSource(`${server}/v1/follow?${query}`);
  events.addEventListener("data", (event) => {
    lastId = event.lastEventId;
    for (const item of JSON.parse(event.data)) {
      if (item.error === "stream_deleted") rooms.find((room) => room.incarnation === item.incarnation)?.reset();
      else rooms.find((room) => room.name === item.stream)?.receive(item);
    }
  });
  events.addEventListener("open", () => { state.textContent = "Connected."; });
  events.addEventListener("error", () => {
    state.textContent = "Reconnecting…";
    // EventSource reconnects by itself, except after an error status.
    if (events.readyState === EventSource.CLOSED) setTimeout(() => follow(lastId), 2000);
  });
}

const rooms = names.map((name) => new Room(name));
let current = rooms[0];
current.open();
follow();

form.addEventListener("submit", (event) => {
  event.preventDefault();
  const room = new DurableStream({ url: current.url, headers, contentType: "application/json", warnOnHttp: false });
  room.append(JSON.stringify({ text: form.text.value })).then(() => form.reset(), report);
});

document.getElementById("clear").addEventListener("click", async () => {
  if (!confirm(`Delete all messages of ${current.name}?`)) return;
  const response = await fetch(`/clear?room=${encodeURIComponent(current.name)}`, { method: "POST" });
  if (!response.ok) report(new Error(await response.text()));
});
