// Searches a stream for a text. The node has no index, so the browser reads the stream from its end backwards.
import { explained } from "./forms.js";
import { announce, button, count, element, fill, size } from "./page.js";
import { SCAN_LIMITS } from "./reader.js";
import { textOf } from "./records.js";
import { RowList } from "./rows.js";

/** The search pauses after this many matches. */
const BATCH = 100;

/**
 * A pattern for a literal text, in any case. In JSON, a space after `:` or `,` is optional: it is displayed, but not stored.
 * @param {string} text
 * @param {boolean} isJson
 */
function patternOf(text, isJson) {
  const escaped = text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");
  return new RegExp(isJson ? escaped.replace(/([:,]) ?/g, "$1 ?") : escaped, "i");
}

/** Many JSON encoders escape everything but ASCII. */
const unescaped = (json) => json.replace(/\\u([0-9a-f]{4})/gi, (_, digits) => String.fromCharCode(Number.parseInt(digits, 16)));

/** The matches of one search, the newest first. */
export class SearchResults {
  status = element("p", { class: "position" });
  #matches = 0;
  #stopped = new AbortController();
  /** The text that follows the searched range, for a match that spans two records of a long line. */
  #following = "";

  /**
   * @param {import("./reader.js").StreamReader} reader
   * @param {string} text
   * @param {(offset: number) => string} linkTo
   * @param {AbortSignal} signal
   */
  constructor(reader, text, linkTo, signal) {
    Object.assign(this, { reader, text, signal, pattern: patternOf(text, reader.isJson), end: reader.tail, offset: reader.tail });
    this.list = new RowList("Search results", linkTo);
    this.list.reset(reader.isJson ? "json" : "text", { highlight: this.pattern });
  }

  /** Continues until it has a batch of matches, reaches the earliest offset, or is stopped. */
  async run() {
    const { reader, list } = this;
    this.#stopped = new AbortController();
    const signal = AbortSignal.any([this.signal, this.#stopped.signal]);
    const wanted = this.#matches + BATCH;
    fill(list.below, "Searching… ", button("Stop", () => this.stop()));
    let problem;
    try {
      while (this.offset > reader.earliest && this.#matches < wanted) {
        this.#showProgress();
        const { records } = await reader.before(this.offset, { kind: list.kind, signal, limits: SCAN_LIMITS });
        const found = [];
        for (const record of records.reverse()) {
          this.offset = record.offset;
          if (this.#isMatch(record) && found.push(record) && ++this.#matches === wanted) break;
        }
        list.append(found, false);
      }
    } catch (error) {
      if (!signal.aborted) problem = explained(error);
    }
    if (this.signal.aborted) return;
    this.#showProgress();
    const isDone = this.offset <= reader.earliest;
    fill(list.below, problem ?? (!isDone ? button("Search older", () => this.run()) : this.#matches ? "No older matches." : "No matches."));
    announce(this.status.textContent);
  }

  stop() {
    this.#stopped.abort();
  }

  #isMatch(record) {
    const text = textOf(record);
    if (record.json !== undefined) return this.pattern.test(text) || (text.includes("\\u") && this.pattern.test(unescaped(text)));
    const extended = text + this.#following;
    this.#following = extended.slice(0, this.text.length);
    return this.pattern.exec(extended)?.index < text.length;
  }

  #showProgress() {
    const searched = this.end - this.offset;
    const total = Math.max(searched, this.end - this.reader.earliest);
    const matches = `${count(this.#matches)} ${this.#matches === 1 ? "match" : "matches"}`;
    const range = searched < total ? `the last ${size(searched)} of ${size(total)}` : `all ${size(total)}`;
    const dropped = this.#matches > this.list.records.length ? ` The oldest ${count(this.list.records.length)} are displayed.` : "";
    this.status.textContent = `${matches} in ${range}, newest first.${dropped}`;
  }
}
