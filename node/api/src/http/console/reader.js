// Reads one incarnation of a stream in pages, forwards and backwards, and writes to it.
import { bytesBefore, detectKind, split } from "./records.js";
import { read, send } from "./server.js";

/**
 * Consecutive records. Without any, `offset` equals `next`.
 * @typedef {{offset: number, next: number, records: import("./records.js").StreamRecord[], isComplete: boolean}} Page
 *   `isComplete`: a forward page holds everything that the stream had.
 * @typedef {{records: number, bytes: number}} Limits A page has at least one record, however large.
 */

/** @type {Limits} */
const DISPLAY_LIMITS = { records: 100, bytes: 64 * 1024 };
/** @type {Limits} */
export const SCAN_LIMITS = { records: 100_000, bytes: 512 * 1024 };
const SAMPLE_BYTES = 1024;
/** A node responds to a long-poll after 20 s, unless it is configured otherwise. */
const LONG_POLL_TIMEOUT_MS = 120_000;

/** Dispatches `change` after each response, and when `ended` is set. */
export class StreamReader extends EventTarget {
  /** The first offset that is not trimmed. */
  earliest = 0;
  tail = 0;
  isClosed = false;
  /** @type {string | null} Why the stream was closed before it was complete. */
  closeReason = null;
  /** @type {string | undefined} The token of the stream that was found first. Later requests are bound to it. */
  incarnation;
  /** @type {"deleted" | "recreated" | undefined} Why that stream no longer exists. */
  ended;

  /** @param {string} path */
  constructor(path) {
    super();
    this.path = path;
  }

  /** Reads the stream's metadata. */
  async refresh(signal) {
    const { headers } = await this.#request({}, { method: "HEAD", signal });
    const number = (name) => (headers.has(name) ? bytesBefore(headers.get(name)) : undefined);
    this.type = headers.get("content-type");
    this.isJson = headers.get("stream-mode") === "json" || /^application\/json\s*(;|$)/i.test(this.type);
    this.policy = {
      ttl: number("stream-ttl"),
      expires: headers.get("stream-expires-at"),
      keptSeconds: number("stream-retention-age"),
      keptBytes: number("stream-retention-bytes"),
      snapshot: number("stream-snapshot-offset"),
    };
    this.#changed();
  }

  /** @returns {Promise<import("./records.js").Kind>} */
  async detectKind(signal) {
    if (this.isJson) return "json";
    if (/^text\//i.test(this.type)) return "text";
    const sample = () => this.#request({ offset: this.earliest, max_bytes: SAMPLE_BYTES }, { as: "arrayBuffer", signal });
    const { body } = await this.#despiteTrims(sample);
    return detectKind(new Uint8Array(body));
  }

  /**
   * The page that starts at an offset, or at the earliest one if that is later.
   * @param {number} offset
   * @param {{kind: import("./records.js").Kind, signal: AbortSignal, limits?: Limits, waits?: boolean}} options `waits`: a long-poll.
   * @returns {Promise<Page>}
   */
  after(offset, { kind, signal, limits = DISPLAY_LIMITS, waits = false }) {
    return this.#despiteTrims(async () => {
      const query = { offset: Math.max(offset, this.earliest), max_bytes: limits.bytes, live: waits ? "long-poll" : undefined };
      const page = await this.#page(query, kind, { signal, waits, timeout: waits ? LONG_POLL_TIMEOUT_MS : undefined });
      if (page.records.length <= limits.records) return page;
      const records = page.records.slice(0, limits.records);
      return { ...page, records, next: records.at(-1).next, isComplete: false };
    });
  }

  /**
   * The page that ends at an offset. It is empty if all earlier data is trimmed.
   * @param {number} end
   * @param {{kind: import("./records.js").Kind, signal: AbortSignal, limits?: Limits}} options
   * @returns {Promise<Page>}
   */
  before(end, { kind, signal, limits = DISPLAY_LIMITS }) {
    return this.#despiteTrims(async () => {
      if (end <= this.earliest) return { offset: end, next: end, records: [], isComplete: false };
      if (kind === "json") return await this.#page({ tail: limits.records, before: end, max_bytes: limits.bytes }, kind, { signal });
      // `tail` would count appends, which may have any size.
      const offset = Math.max(this.earliest, end - limits.bytes);
      const page = await this.#page({ offset, before: end }, kind, { signal });
      // The range exceeds the node's `http.max_read`.
      if (page.next < end) return await this.before(end, { kind, signal, limits: { ...limits, bytes: Math.ceil(limits.bytes / 2) } });
      // The first record may lack its beginning.
      const records = page.records.slice(offset > this.earliest && page.records.length > 1 ? 1 : 0).slice(-limits.records);
      return { ...page, records, offset: records[0].offset };
    });
  }

  /**
   * The offset of the first record that was committed at or after a time, or else the tail.
   * @param {Date} time
   */
  async offsetAt(time, signal) {
    // Unlike HEAD, a GET explains its errors.
    const { headers } = await this.#request({ since: time.toISOString(), max_bytes: 1 }, { signal });
    return bytesBefore(headers.get("stream-offset"));
  }

  /** The offset of the JSON message that contains a byte. */
  async messageAt(wanted, signal) {
    // Only a read that starts at a boundary finds the next one. Its headers suffice, so the body is not downloaded.
    let boundary = await this.#despiteTrims(async () => {
      let at = this.earliest;
      while (at <= wanted && at < this.tail) {
        const { headers } = await this.#request({ offset: at, max_bytes: wanted + 1 - at }, { signal });
        at = bytesBefore(headers.get("stream-next-offset"));
      }
      return at;
    });
    while (boundary > wanted && boundary > this.earliest) {
      const { offset, records } = await this.before(boundary, { kind: "json", signal });
      boundary = records.findLast((record) => record.offset <= wanted)?.offset ?? offset;
    }
    return boundary;
  }

  /** Sends a write that cannot affect a later stream of the same name. */
  async write(method, { headers, body } = {}) {
    try {
      await send(method, this.path, { headers: { ...headers, ...this.#precondition }, body });
    } catch (error) {
      this.#failed(error);
      throw error;
    }
  }

  get #precondition() {
    return this.incarnation ? { "stream-incarnation": this.incarnation } : {};
  }

  /** Repeats a read for as long as the data at its start has been trimmed meanwhile. */
  async #despiteTrims(attempt) {
    for (;;) {
      const { earliest } = this;
      try {
        return await attempt();
      } catch (error) {
        if (error.code !== "offset_trimmed" || this.earliest === earliest) throw error;
      }
    }
  }

  /** @returns {Promise<Page>} */
  async #page(query, kind, options) {
    const envelope = kind === "json" || undefined;
    const { headers, body } = await this.#request({ ...query, envelope }, { as: "arrayBuffer", ...options });
    const next = bytesBefore(headers.get("stream-next-offset"));
    const offset = body.byteLength ? bytesBefore(headers.get("stream-offset")) : next;
    const isComplete = headers.has("stream-up-to-date") || headers.has("stream-closed");
    return { offset, next, records: split(new Uint8Array(body), offset, kind), isComplete };
  }

  async #request(query, options) {
    let response;
    try {
      response = await read(this.path, query, { ...options, headers: this.#precondition });
    } catch (error) {
      this.#failed(error);
      throw error;
    }
    const { headers } = response;
    this.incarnation ??= headers.get("stream-incarnation");
    this.earliest = Math.max(this.earliest, bytesBefore(headers.get("stream-earliest-offset")));
    this.tail = Math.max(this.tail, bytesBefore(headers.get("stream-next-offset")));
    this.isClosed ||= headers.has("stream-closed");
    this.closeReason ??= headers.get("stream-close-reason");
    this.#changed();
    return response;
  }

  /** Updates the state from an error. The response to a HEAD has no body, and therefore no error code. */
  #failed(error) {
    if (error.code === "offset_trimmed") {
      this.earliest = Math.max(this.earliest, bytesBefore(error.headers.get("stream-earliest-offset")));
      this.tail = Math.max(this.tail, this.earliest);
    } else if ([404, 410, 412].includes(error.status)) {
      error.code ??= { 404: "stream_not_found", 410: "stream_gone", 412: "incarnation_mismatch" }[error.status];
      this.ended = error.status === 412 ? "recreated" : "deleted";
    } else return;
    this.#changed();
  }

  #changed() {
    this.dispatchEvent(new Event("change"));
  }
}
