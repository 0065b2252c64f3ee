// The content of a stream: shows a part of it, and follows the stream at its end.
import { Formatter, isJson, kindOf } from "./formats.js";
import { explained } from "./forms.js";
import { announce, count, element, remember } from "./page.js";

/** Most that stays on the page of a stream that is followed. */
const SHOWN_BYTES_MAX = 1024 * 1024;
const SHOWN_PARTS_MAX = 2000;
/** How often users of screen readers hear of new content. */
const ANNOUNCE_MS = 5000;

export class ContentView {
  /** The parts on the page, each with its element; and the last one that was read, which may be empty. */
  #shown = [];
  #last;
  #reading;
  #announced_ms = 0;

  /** `onread` is called with each part that was read. */
  constructor(reader, signal, onread) {
    Object.assign(this, { reader, signal, onread });
    const button = (label, action) =>
      element("button", { type: "button", onclick: ({ target }) => target.ariaDisabled === "true" || this.#run(action) }, label);
    this.earlier = button("Earlier", (signal) => this.#showEarlier(signal));
    this.later = button("Later", (signal) => this.#showLater(signal));
    this.wantsLive = element("input", { type: "checkbox", checked: true, onchange: () => this.#run((signal) => this.#follow(signal)) });
    this.live = element("label", { class: "live", title: "Show new appends while the last page is displayed" }, this.wantsLive, " Live");
    this.kind = element("select", { "aria-label": "Show content as", onchange: () => this.#redraw() },
      element("option", { value: "text" }, "Text"),
      element("option", { value: "hex" }, "Hex"));
    this.position = element("p", { class: "position" });
    this.content = element("div", { class: "content", tabindex: 0, role: "region", "aria-label": "Stream content" });
    this.problem = element("div", { role: "alert" });
    this.element = element("div", {},
      element("div", { class: "toolbar" },
        button("Beginning", (signal) => this.#showFrom(0, signal)), this.earlier, this.later,
        button("End", (signal) => this.#showFrom(undefined, signal)), this.live, this.kind),
      this.content, this.position, this.problem);
  }

  /** Shows the part at an offset, or the end. */
  show(from) {
    return this.#run((signal) => this.#showFrom(from, signal));
  }

  /** Ends what is being read, and reads something else. Shows why that failed. */
  async #run(action) {
    this.#reading?.abort(new DOMException("something else is read", "AbortError"));
    this.#reading = new AbortController();
    const signal = AbortSignal.any([this.signal, this.#reading.signal]);
    this.problem.replaceChildren();
    try {
      await action(signal);
    } catch (error) {
      if (signal.aborted) return;
      this.live.classList.remove("on");
      this.problem.replaceChildren(...this.#explained(error));
    }
  }

  #explained(error) {
    const sentence = {
      offset_beyond_tail: "This offset is past the end of the stream. The stream may have been deleted and recreated.",
      bad_offset: "This offset is not at a message boundary.",
    }[error.code];
    if (!sentence) return [explained(error)];
    const showEnd = () => {
      this.reader.forget();
      this.show();
    };
    return [element("p", { class: "problem" }, sentence), element("button", { type: "button", onclick: showEnd }, "Go to end")];
  }

  async #showFrom(from, signal) {
    const { reader } = this;
    if (from === undefined) await reader.readProperties(signal);
    this.#replace(from === undefined ? await reader.readBefore(reader.tail, signal) : await reader.read(from, signal));
    remember({ from });
    this.content.scrollTop = from === undefined ? this.content.scrollHeight : 0;
    await this.#follow(signal);
  }

  async #showEarlier(signal) {
    this.#replace(await this.reader.readBefore(this.#begin, signal));
    remember({ from: this.#begin });
    this.content.scrollTop = this.content.scrollHeight;
    await this.#follow(signal);
  }

  async #showLater(signal) {
    this.#replace(await this.reader.read(this.#last.next, signal));
    remember({ from: this.#begin });
    this.content.scrollTop = 0;
    await this.#follow(signal);
  }

  /** Where the part on the page begins. */
  get #begin() {
    return (this.#shown[0]?.part ?? this.#last).offset;
  }

  /** Adds what is appended from now on, if the end is shown. */
  async #follow(signal) {
    const { isEnd, isClosed, next } = this.#last;
    const follows = isEnd && !isClosed && this.wantsLive.checked;
    this.live.classList.toggle("on", follows);
    if (!follows) return;
    for await (const part of this.reader.follow(next, signal)) {
      const { scrollTop, clientHeight, scrollHeight } = this.content;
      const isAtBottom = scrollTop + clientHeight > scrollHeight - 20;
      this.#add(part);
      if (isAtBottom) this.content.scrollTop = this.content.scrollHeight;
      if (part.next > part.offset && Date.now() > this.#announced_ms + ANNOUNCE_MS) {
        this.#announced_ms = Date.now();
        announce("New data received.");
      }
    }
    this.live.classList.remove("on");
    announce("The stream is closed.");
  }

  /** Shows a part in the place of all others. */
  #replace(part) {
    this.kind.hidden = isJson(this.reader.type);
    // What was chosen stays.
    if (!this.formatter || this.kind.value === this.proposed) {
      this.proposed = kindOf(this.reader.type, part.bytes);
      this.kind.value = this.proposed;
    }
    this.#beginAnew();
    this.#add(part);
  }

  #beginAnew() {
    this.#shown = [];
    this.formatter = new Formatter(isJson(this.reader.type) ? "json" : this.kind.value);
    this.content.className = `content ${this.formatter.kind}`;
    this.content.replaceChildren();
  }

  #redraw() {
    const parts = [...this.#shown.map(({ part }) => part), this.#last];
    this.#beginAnew();
    for (const part of new Set(parts)) this.#add(part);
  }

  #add(part) {
    this.#last = part;
    this.onread(part);
    if (part.next > part.offset) {
      const node = this.formatter.format(part.bytes, part.offset);
      if (this.#shown.length) this.content.append(node);
      else this.content.replaceChildren(node);
      this.#shown.push({ part, node });
      while (this.#shown.length > SHOWN_PARTS_MAX || (this.#shown.length > 1 && part.next - this.#begin > SHOWN_BYTES_MAX)) {
        this.#shown.shift().node.remove();
      }
    } else if (!this.#shown.length) {
      const text = this.reader.tail > this.reader.first ? "No data after this offset yet." : "The stream is empty.";
      this.content.replaceChildren(element("p", { class: "empty" }, text));
    }
    this.earlier.ariaDisabled = String(this.#begin <= this.reader.first);
    this.later.ariaDisabled = String(part.isEnd);
    this.position.textContent = part.next > this.#begin
      ? `Bytes ${count(this.#begin)} to ${count(part.next)} of ${count(this.reader.tail)}`
      : "";
  }
}
