// Follows all rooms over one connection, and loads older messages on scroll.
import { Holdfast } from "@holdfast/client";

const { server, token, rooms: names } = await (await fetch("/settings")).json();
const [nav, main, form, state] = ["nav", "main", "form", "#state"].map((selector) => document.querySelector(selector));
const report = (error) => { state.textContent = error.message; };

const holdfast = new Holdfast({ urls: server, token });
const onConnection = (connected) => { state.textContent = connected ? "Connected." : "Reconnecting…"; };
const follow = holdfast.follow({ streams: names, last: 50, onConnection });

/** @param {import("@holdfast/client").Message<{ text: string }>} message */
function render({ time, value }) {
  const item = document.createElement("li");
  const stamp = Object.assign(document.createElement("time"), { textContent: time ? new Date(time).toLocaleTimeString() : "" });
  item.append(stamp, Object.assign(document.createElement("span"), { textContent: value?.text }));
  return item;
}

class Room {
  list = document.createElement("ol");
  button = document.createElement("button");

  constructor(name) {
    this.name = name;
    this.list.addEventListener("scroll", () => { if (this.list.scrollTop < 100) this.loadOlder().catch(report); });
    this.button.addEventListener("click", () => this.open());
    this.setUnread(0);
    nav.append(this.button);
  }

  open() {
    current = this;
    for (const room of rooms.values()) room.button.ariaPressed = String(room === this);
    main.replaceChildren(this.list);
    this.list.scrollTop = this.list.scrollHeight;
    this.setUnread(0);
  }

  setUnread(count) {
    this.unread = count;
    this.button.textContent = this.name.split("/")[1] + (count ? ` (${count})` : "");
  }

  /** @param {import("@holdfast/client").Update} update */
  receive({ type, messages }) {
    if (type === "deleted") this.list.replaceChildren();
    const { scrollTop, clientHeight, scrollHeight } = this.list;
    for (const message of messages) this.list.append(render(message));
    if (scrollTop + clientHeight >= scrollHeight - 20) this.list.scrollTop = this.list.scrollHeight;
    if (this !== current) this.setUnread(type === "deleted" ? 0 : this.unread + messages.length);
  }

  async loadOlder() {
    const messages = await follow.older(this.name);
    const height = this.list.scrollHeight;
    this.list.prepend(...messages.map(render));
    this.list.scrollTop += this.list.scrollHeight - height;
  }
}

const rooms = new Map(names.map((name) => [name, new Room(name)]));
let current = rooms.get(names[0]);
current.open();

// The key lasts until the text changes, so sending a message again after a failure cannot store it twice.
let key;
for (const type of ["input", "reset"]) form.addEventListener(type, () => { key = undefined; });

form.addEventListener("submit", (event) => {
  event.preventDefault();
  key ??= crypto.randomUUID();
  holdfast.stream(current.name).append(JSON.stringify({ text: form.text.value }), { key }).then(() => form.reset(), report);
});

document.getElementById("clear").addEventListener("click", async () => {
  if (!confirm(`Delete all messages of ${current.name}?`)) return;
  const response = await fetch(`/clear?room=${encodeURIComponent(current.name)}`, { method: "POST" });
  if (!response.ok) report(new Error(await response.text()));
});

async function receive() {
  for await (const update of follow) rooms.get(update.stream).receive(update);
}
receive().catch(report);
