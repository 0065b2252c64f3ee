// The content of a stream: a window of records that moves as the user scrolls, jumps or searches, and follows new appends.
import { openDownload } from "./download.js";
import { explained, LITERAL } from "./forms.js";
import { announce, button, count, counted, element, fill, localTime, pause, remember, untilVisible } from "./page.js";
import { parsePosition } from "./position.js";
import { RowList } from "./rows.js";
import { SearchResults } from "./search.js";

/** Appends within this time are displayed together. */
const LIVE_PAUSE_MS = 100;
/** How often screen readers announce new content. */
const ANNOUNCE_MS = 5000;
const POSITION_HELP = "Enter an offset (4096), a time (2026-12-01 08:15, or 08:15 for today) or an age (15m, 2h, 7d).";

export class ContentView {
  /** The offsets between which the list has all records. */
  #begin = 0;
  #end = 0;
  /** Whether `#end` was the tail when it was read. */
  #isAtTail = false;
  /** @type {"loading" | "following" | "idle" | "failed"} */
  #state = "loading";
  /** @type {SearchResults | undefined} */
  #results;
  #task = new AbortController();
  #announcedAt = 0;
  /** @type {import("./records.js").Kind | undefined} */
  #chosenKind;
  #edges = new Map();

  /**
   * @param {import("./reader.js").StreamReader} reader
   * @param {{name: string, page: string, whenEmpty: () => unknown, signal: AbortSignal}} options `page` is the stream's URL in the console.
   */
  constructor(reader, { name, page, whenEmpty, signal }) {
    Object.assign(this, { reader, whenEmpty, signal, linkTo: (offset) => `${page}?from=${offset}` });
    this.list = new RowList("Stream content", this.linkTo);
    this.list.onNearEnd((end) => this.#loadBeyond(end));
    reader.addEventListener("change", () => this.#update());

    const inputForm = (label, attributes, action, submit) => {
      const input = element("input", { "aria-label": label, ...LITERAL, ...attributes });
      const onsubmit = (event) => { event.preventDefault(); submit(input.value); };
      return [input, element("form", { onsubmit }, input, element("button", {}, action))];
    };
    const [, goForm] = inputForm("Offset or time", {
      placeholder: "Offset, time or 15m", title: POSITION_HELP,
    }, "Go", (text) => this.#goTo(text));
    const [searchInput, searchForm] = inputForm("Search text", {
      type: "search", placeholder: "Search text", oninput: () => !searchInput.value && this.#results && this.showEnd(),
    }, "Search", (text) => (text ? this.search(text) : this.showEnd()));
    this.searchInput = searchInput;
    this.wantsLive = element("input", { type: "checkbox", checked: true, onchange: () => this.#toggleLive() });
    this.live = element("label", { class: "live", title: "Show new appends while the end is displayed" }, this.wantsLive, " Live");
    this.kind = element("select", { "aria-label": "Show content as", hidden: reader.isJson, onchange: () => this.#changeKind() },
      element("option", { value: "text" }, "Text"),
      element("option", { value: "hex" }, "Hex"));
    this.readControls = element("fieldset", {},
      element("div", { class: "toolbar finders" }, goForm, searchForm),
      element("div", { class: "toolbar" },
        button("Beginning", () => this.showOffset(0)), button("End", () => this.showEnd()), this.kind, this.live));
    this.position = element("p", { class: "position" });
    this.notice = element("div", { role: "alert" });
    this.frame = element("div", {}, this.list.scroller);
    this.footer = element("div", {}, this.position);
    this.element = element("div", {},
      this.readControls, this.notice, this.frame,
      element("div", { class: "footer" },
        this.footer, button("Download…", () => openDownload(reader, name, (this.#results ?? this).list))));
  }

  /**
   * Shows what the query of the page's URL names: `search`, `from`, `since`, or else the end.
   * @param {URLSearchParams} query
   */
  open(query) {
    if (query.get("search")) return this.search(query.get("search"));
    const position = query.get("from") ?? query.get("since");
    const parsed = position === null ? undefined : parsePosition(position, Date.now());
    if (parsed) return this.#goTo(position);
    return this.#run(async (signal) => {
      await this.#loadEnd(signal);
      if (position !== null) this.#note(`Invalid position in the URL. ${POSITION_HELP}`);
    });
  }

  showEnd() {
    return this.#run(async (signal) => {
      await this.reader.refresh(signal);
      await this.#loadEnd(signal);
      remember({});
    });
  }

  /** @param {number} offset */
  showOffset(offset) {
    return this.#run(async (signal) => {
      const { reader } = this;
      if (offset >= reader.tail) await reader.refresh(signal);
      if (offset > reader.tail) {
        await this.#loadEnd(signal);
        this.#note(`This offset is beyond the end of the stream, which is at ${count(reader.tail)}.`);
        return;
      }
      await this.#loadAround(offset, signal);
      if (offset > 0 && offset < reader.earliest) this.#note(`Offset ${count(offset)} has been trimmed. This is the earliest data.`);
    });
  }

  /** @param {Date} time */
  showTime(time) {
    return this.#run(async (signal) => {
      const offset = await this.reader.offsetAt(time, signal);
      await this.#loadAround(offset, signal);
      const found = this.list.records.find((record) => record.next > offset);
      if (!found) this.#note(`Nothing was appended since ${localTime(time.getTime())}. This is the end of the stream.`);
      else if (found.time === null) this.#note("These messages have no commit time, so they may be older than the requested time.");
    });
  }

  /** @param {string} text */
  search(text) {
    return this.#run(async (signal) => {
      await this.reader.refresh(signal);
      this.searchInput.value = text;
      remember({ search: text });
      this.#display(new SearchResults(this.reader, text, this.linkTo, this.signal));
      await this.#results.run();
    });
  }

  #goTo(text) {
    const position = parsePosition(text, Date.now());
    if (position) return position.time ? this.showTime(position.time) : this.showOffset(position.offset);
    return fill(this.notice, element("p", { class: "problem" }, POSITION_HELP));
  }

  #toggleLive() {
    if (this.wantsLive.checked) this.showEnd();
    else if (this.#state === "following") this.#run(async () => {});
  }

  #changeKind() {
    this.#chosenKind = this.kind.value;
    const { records, scroller, distanceToBottom } = this.list;
    if (this.#results || distanceToBottom < 1) return this.showEnd();
    return this.showOffset(records[Math.floor((records.length * scroller.scrollTop) / scroller.scrollHeight)].offset);
  }

  #note(text) {
    fill(this.notice, element("p", { class: "notice" }, text));
  }

  /** Aborts the current task, runs another, and then follows the stream if its end is displayed. */
  async #run(task, keepsNotice = false) {
    this.#task.abort();
    this.#results?.stop();
    this.#task = new AbortController();
    const signal = AbortSignal.any([this.signal, this.#task.signal]);
    if (!keepsNotice) this.notice.replaceChildren();
    try {
      this.#enter("loading");
      await task(signal);
      signal.throwIfAborted();
      await this.#follow(signal);
      this.#enter("idle");
    } catch (error) {
      if (signal.aborted) return;
      this.#enter("failed");
      // The page explains the end of the stream.
      if (!this.reader.ended) fill(this.notice, explained(error));
      if (error.status === undefined) console.error(error);
    }
  }

  #enter(state) {
    this.#state = state;
    this.#update();
  }

  async #detectKind(signal) {
    return this.#chosenKind ?? (await this.reader.detectKind(signal));
  }

  async #loadEnd(signal) {
    const kind = await this.#detectKind(signal);
    this.#replace(kind, await this.reader.before(this.reader.tail, { kind, signal }));
    this.#isAtTail = true;
    this.#update();
    this.list.scrollToBottom();
  }

  /** Loads the record that contains an offset, and a page on either side. */
  async #loadAround(offset, signal) {
    const { reader } = this;
    const kind = await this.#detectKind(signal);
    const after = await reader.after(offset, { kind, signal }).catch(async (error) => {
      if (error.code !== "bad_offset" || kind !== "json") throw error;
      return await reader.after(await reader.messageAt(offset, signal), { kind, signal });
    });
    const before = await reader.before(after.offset, { kind, signal });
    this.#replace(kind, after, Math.max(offset, after.offset));
    this.#prepend(before);
    this.#update();
    this.list.scrollToMarked();
    remember({ from: offset });
  }

  /** @param {"top" | "bottom"} end */
  #loadBeyond(end) {
    if (this.reader.ended || this.#state === "loading" || this.#state === "failed") return;
    if (end === "top" && this.#begin > this.reader.earliest) this.#loadOlder();
    if (end === "bottom" && this.#hasNewer) this.#loadNewer();
  }

  #loadOlder() {
    this.#run(async (signal) => this.#prepend(await this.reader.before(this.#begin, { kind: this.list.kind, signal })), true);
  }

  #loadNewer() {
    this.#run(async (signal) => this.#append(await this.reader.after(this.#end, { kind: this.list.kind, signal })), true);
  }

  get #hasNewer() {
    return this.#state !== "following" && this.#end < this.reader.tail;
  }

  async #follow(signal) {
    const { reader, list } = this;
    while (!this.#results && this.#isAtTail && this.wantsLive.checked && !(reader.isClosed && this.#end === reader.tail)) {
      this.#enter("following");
      // Browsers open few connections to a host, which other tabs may need.
      await untilVisible(signal);
      const page = await reader.after(this.#end, { kind: list.kind, signal, waits: true });
      const isAtBottom = list.distanceToBottom < 20;
      if (!page.records.length) this.#append(page);
      else if (isAtBottom && (!page.isComplete || !list.records.length)) {
        // Skips a backlog, so that the view keeps up with any rate. Scrolling up loads what was skipped.
        await reader.refresh(signal);
        await this.#loadEnd(signal);
      } else if (!isAtBottom && list.wouldOverflow(page.records)) {
        // The rows that the user is reading must stay.
        this.#isAtTail = false;
      } else {
        this.#append(page);
        this.#update();
        if (isAtBottom) list.scrollToBottom();
      }
      if (page.records.length && Date.now() > this.#announcedAt + ANNOUNCE_MS) {
        this.#announcedAt = Date.now();
        announce("New data received.");
      }
      await pause(LIVE_PAUSE_MS, signal);
    }
  }

  /** Shows search results, or else the list. */
  #display(results) {
    if (!results && !this.#results) return;
    this.#results?.stop();
    this.#results = results;
    if (!results) this.searchInput.value = "";
    this.frame.replaceChildren((results ?? this).list.scroller);
    this.footer.replaceChildren(results?.status ?? this.position);
  }

  #replace(kind, page, marked) {
    this.#display(undefined);
    this.kind.value = kind;
    this.list.reset(kind, { marked });
    this.#begin = this.#end = page.offset;
    this.#append(page);
  }

  /** @param {import("./reader.js").Page} page */
  #append(page) {
    if (page.offset > this.#end) {
      this.#note(`Offsets ${count(this.#end)} to ${count(page.offset)} were trimmed before they were read.`);
      this.list.reset(this.list.kind);
    }
    this.list.append(page.records);
    this.#begin = this.list.records[0]?.offset ?? page.offset;
    this.#end = page.next;
    this.#isAtTail = page.isComplete || page.next >= this.reader.tail;
  }

  /** @param {import("./reader.js").Page} page */
  #prepend(page) {
    this.list.prepend(page.records);
    const end = this.list.records.at(-1)?.next ?? this.#end;
    this.#isAtTail &&= end === this.#end;
    [this.#begin, this.#end] = [page.offset, end];
  }

  /** Updates everything but the rows. */
  #update() {
    const { list, reader } = this;
    const { earliest, tail, ended, isClosed } = reader;
    const isEmpty = !list.records.length;
    this.readControls.disabled = ended !== undefined;
    this.live.classList.toggle("on", this.#state === "following" && !ended);
    this.live.hidden = isClosed;
    list.scroller.ariaBusy = String(this.#state === "loading");
    list.markTrimmed(earliest);
    const loader = (label, load) => () => button(label, () => this.#state !== "loading" && load());
    if (isEmpty && this.#state === "loading") this.#setEdge(list.above, "Loading…");
    else if (ended) this.#setEdge(list.above, "");
    else if (this.#begin > earliest) this.#setEdge(list.above, "older", loader("Load older", () => this.#loadOlder()));
    else if (earliest) this.#setEdge(list.above, `Data before offset ${count(earliest)} has been trimmed.`);
    else if (tail) this.#setEdge(list.above, "Beginning of the stream");
    else this.#setEdge(list.above, `empty, ${isClosed}`, this.whenEmpty);
    if (this.#hasNewer && !ended && !(isEmpty && this.#state === "loading")) {
      this.#setEdge(list.below, "newer", loader("Load newer", () => this.#loadNewer()));
    } else this.#setEdge(list.below, isClosed && !isEmpty && this.#end === tail ? "End of the closed stream" : "");
    const rows = counted(list.records.length, { json: "message", text: "line", hex: "row" }[list.kind]);
    this.position.textContent = isEmpty ? "" : `${rows}, offsets ${count(this.#begin)} to ${count(this.#end)} of ${count(tail)}`;
  }

  /** Renders an edge of the list only when its key changes, so that a button keeps the focus. */
  #setEdge(edge, key, render = () => key) {
    if (this.#edges.get(edge) !== key) fill(edge, key && render());
    this.#edges.set(edge, key);
  }
}
