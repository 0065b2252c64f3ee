// A scrolling list of records, with bounded memory.
import { format, isExpandable } from "./formats.js";
import { copyButton } from "./forms.js";
import { button, element, fill, localTime } from "./page.js";
import { rejoin, textOf } from "./records.js";

/** Beyond either limit, the rows at the opposite end are removed. */
const ROWS_MAX = 1000;
const BYTES_MAX = 4 * 1024 * 1024;
const NEAR_PX = 200;

/** @typedef {import("./records.js").StreamRecord} StreamRecord */

export class RowList {
  /** @type {StreamRecord[]} One for each child of `#rows`. */
  records = [];
  /** @type {import("./records.js").Kind} */
  kind = "text";
  #rows = element("div", { role: "list" });
  #heading = element("div", { class: "heading", "aria-hidden": "true" });
  #options = {};
  /** The scroll position after the last change of the list, or the last scroll event. */
  #top = 0;

  /** What precedes and follows the rows. */
  above = element("div", { class: "edge" });
  below = element("div", { class: "edge" });

  /**
   * @param {string} label
   * @param {(offset: number) => string} linkTo The URL of a record.
   */
  constructor(label, linkTo) {
    this.linkTo = linkTo;
    this.scroller = element("div", {
      class: "content", tabindex: 0, role: "region", "aria-label": label, onkeydown: (event) => this.#moveFocus(event),
    }, this.#heading, this.above, this.#rows, this.below);
  }

  /**
   * Removes all rows.
   * @param {import("./records.js").Kind} kind
   * @param {{marked?: number, highlight?: RegExp}} options The offset whose row is marked, and the text that is highlighted.
   */
  reset(kind, options = {}) {
    [this.kind, this.#options, this.records] = [kind, options, []];
    this.scroller.className = `content ${kind}`;
    this.#rows.replaceChildren();
    const zone = new Intl.DateTimeFormat("en", { timeZoneName: "shortOffset" }).formatToParts().at(-1).value.replace("GMT", "UTC");
    fill(this.#heading,
      element("span", { class: "offset" }, "Offset"),
      kind === "json" && element("span", { class: "stamp" }, `Time (${zone.replace(/\+0$/, "")})`),
      element("span", { class: "label" }, { json: "Message", text: "Line", hex: "Bytes" }[kind]));
  }

  /** Whether adding this many more rows could remove others. */
  wouldOverflow(records) {
    return isOverLimit([...this.records, ...records]);
  }

  /**
   * Adds rows at the bottom. The visible rows do not move.
   * @param {StreamRecord[]} records
   * @param {boolean} isAdjacent Whether they continue the last row.
   */
  append(records, isAdjacent = true) {
    const joined = isAdjacent && rejoin(this.records.at(-1), records[0], this.kind);
    if (joined) this.#remove(-1);
    const added = joined ? [...joined, ...records.slice(1)] : records;
    this.records.push(...added);
    this.#rows.append(...added.map((record) => this.#row(record)));
    this.#keepingPosition(() => {
      while (this.records.length > added.length && isOverLimit(this.records)) this.#remove(0);
    });
  }

  /**
   * Adds the rows that precede the first one. The visible rows do not move.
   * @param {StreamRecord[]} records
   */
  prepend(records) {
    const joined = rejoin(records.at(-1), this.records[0], this.kind);
    const added = joined ? [...records.slice(0, -1), ...joined] : records;
    this.#keepingPosition(() => {
      if (joined) this.#remove(0);
      this.records.unshift(...added);
      this.#rows.prepend(...added.map((record) => this.#row(record)));
    });
    while (this.records.length > added.length + 1 && isOverLimit(this.records)) this.#remove(-1);
    this.#top = this.scroller.scrollTop;
  }

  /** Marks the rows that the stream no longer has. */
  markTrimmed(earliest) {
    for (let at = 0; this.records[at]?.next <= earliest; at++) {
      this.#rows.children[at].classList.add("trimmed");
      this.#rows.children[at].title = "Trimmed from the stream";
    }
  }

  /** The distance to the end of the list, in pixels. */
  get distanceToBottom() {
    const { scrollHeight, scrollTop, clientHeight } = this.scroller;
    return scrollHeight - scrollTop - clientHeight;
  }

  /**
   * Reports when the user scrolls towards an end of the list, and is near it. Scrolling by the list itself is not reported.
   * @param {(end: "top" | "bottom") => void} listener
   */
  onNearEnd(listener) {
    this.scroller.addEventListener("scroll", () => {
      const movement = this.scroller.scrollTop - this.#top;
      this.#top += movement;
      if (movement < 0 && this.#top < NEAR_PX) listener("top");
      if (movement > 0 && this.distanceToBottom < NEAR_PX) listener("bottom");
    });
  }

  scrollToBottom() {
    this.#scrollTo(this.scroller.scrollHeight);
  }

  /** Scrolls to the marked row, or else to the end. */
  scrollToMarked() {
    const row = this.#rows.querySelector(".marked");
    this.#scrollTo(row ? row.offsetTop - this.scroller.clientHeight / 4 : this.scroller.scrollHeight);
  }

  #scrollTo(top) {
    this.scroller.scrollTop = top;
    this.#top = this.scroller.scrollTop;
  }

  /** Runs a change above the visible rows. */
  #keepingPosition(change) {
    const { scrollTop, scrollHeight } = this.scroller;
    change();
    const growth = this.scroller.scrollHeight - scrollHeight;
    if (growth) this.#scrollTo(scrollTop + growth);
  }

  /** @param {0 | -1} at */
  #remove(at) {
    this.records.splice(at, 1);
    (at ? this.#rows.lastChild : this.#rows.firstChild).remove();
  }

  /** @param {StreamRecord} record */
  #row(record) {
    const { marked, highlight } = this.#options;
    const isMarked = record.offset <= marked && marked < record.next;
    const value = element("div", { class: "value" });
    const toggle = isExpandable(record) && button("", () => show(toggle.ariaExpanded !== "true"), { tabindex: -1 });
    const show = (isExpanded) => {
      fill(value, format(record, this.kind, isExpanded));
      if (toggle) Object.assign(toggle, { ariaExpanded: String(isExpanded), textContent: isExpanded ? "Collapse" : "Expand" });
      if (highlight) markText(value, highlight);
    };
    show(false);
    // The match may be beyond the preview.
    if (toggle && highlight && !highlight.test(value.textContent)) show(true);
    const copied = () => (this.kind === "hex" ? value.textContent : textOf(record));
    return element("div", { class: isMarked ? "row marked" : "row", role: "listitem", "aria-current": isMarked && "true" },
      element("a", { class: "offset", href: this.linkTo(record.offset), tabindex: -1 }, record.offset),
      this.kind === "json" && (record.time
        ? element("time", { class: "stamp", datetime: record.time, title: record.time }, localTime(Date.parse(record.time)))
        : element("span", { class: "stamp", title: "Appended before the cluster stored commit times" }, "no time")),
      value,
      element("span", { class: "tools" }, toggle, copyButton(copied, { tabindex: -1 })));
  }

  /** The list is one tab stop. The arrow keys move between its rows, and between the controls of a row. */
  #moveFocus(event) {
    const row = event.target.closest(".row");
    const controlsOf = (row) => [...(row?.querySelectorAll("a, button") ?? [])];
    const controls = controlsOf(row);
    const top = this.scroller.scrollTop + this.#heading.offsetHeight;
    const neighbour = (sibling) => controlsOf(row ? row[sibling] : [...this.#rows.children].find((one) => one.offsetTop >= top))[0];
    const target = {
      ArrowUp: () => neighbour("previousElementSibling"),
      ArrowDown: () => neighbour("nextElementSibling"),
      ArrowLeft: () => controls[controls.indexOf(event.target) - 1],
      ArrowRight: () => controls[controls.indexOf(event.target) + 1],
    }[event.key]?.();
    if (!target || event.altKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    target.focus();
  }
}

/**
 * The largest record is not counted, so that a huge message can be displayed with its neighbours.
 * @param {StreamRecord[]} records
 */
function isOverLimit(records) {
  const sizes = records.map(({ offset, next }) => next - offset);
  return sizes.length > ROWS_MAX || sizes.reduce((sum, size) => sum + size, 0) - Math.max(...sizes) > BYTES_MAX;
}

/** Wraps the first match in an element's text in `mark` elements. It may span several text nodes. */
function markText(node, pattern) {
  const match = pattern.exec(node.textContent);
  if (!match) return;
  const walker = document.createTreeWalker(node, NodeFilter.SHOW_TEXT);
  const texts = [];
  while (walker.nextNode()) texts.push(walker.currentNode);
  let at = 0;
  for (const text of texts) {
    const [begin, end] = [Math.max(0, match.index - at), Math.min(text.length, match.index + match[0].length - at)];
    at += text.length;
    if (begin >= end) continue;
    const range = new Range();
    range.setStart(text, begin);
    range.setEnd(text, end);
    range.surroundContents(element("mark"));
  }
}
