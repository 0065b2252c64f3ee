// The appends of one request: their encoded data, and their promises.

export type Data = string | Uint8Array;

export function dataOf(value: unknown, isJson: boolean): Data {
  if (value instanceof Uint8Array && isJson) throw new TypeError("a JSON stream takes values, not bytes");
  const data = isJson ? JSON.stringify(value) : value;
  if (typeof data !== "string" && !(data instanceof Uint8Array)) {
    throw new TypeError(`this content type takes ${isJson ? "JSON" : "a string or a Uint8Array"}, not ${typeof value}`);
  }
  if (data.length === 0) throw new TypeError("an append must not be empty");
  return data;
}

/** Keeps the rejection of a promise that the application ignores from ending the process. */
export function ignorable<T>(promise: Promise<T>): Promise<T> {
  promise.catch(() => {});
  return promise;
}

/** The result of the append with this index. */
type Results = (index: number) => string | Promise<string>;

const [OPENING_BRACKET, COMMA, CLOSING_BRACKET] = [0x5b, 0x2c, 0x5d];
/** Shorter text is encoded in place, which reserves three bytes per character. */
const IN_PLACE_MAX = 4096;

/** An append retains few objects, because garbage collection limits the rate of small ones. */
export class Batch {
  /** The size in the stream, where a comma follows each JSON message. */
  bytes = 0;
  readonly #isJson: boolean;
  readonly #encoder = new TextEncoder();
  readonly #ends: number[] = [];
  readonly #promises: Promise<string>[] = [];
  /** The data begins at index 1. */
  #buffer = Uint8Array.of(OPENING_BRACKET);
  #settle!: (results: Results | Promise<never>) => void;
  readonly #results = new Promise<Results>((resolve) => { this.#settle = resolve; });
  #settled = 0;
  /** The callbacks of a promise run in order, so one function serves all appends. */
  readonly #nextResult = (results: Results) => results(this.#settled++);

  constructor(isJson: boolean) {
    this.#isJson = isJson;
  }

  get count(): number {
    return this.#ends.length;
  }

  add(data: Data): Promise<string> {
    if (typeof data === "string" && data.length < IN_PLACE_MAX) {
      this.bytes += this.#encoder.encodeInto(data, this.#reserve(3 * data.length)).written;
    } else {
      const bytes = typeof data === "string" ? this.#encoder.encode(data) : data;
      this.#reserve(bytes.length).set(bytes);
      this.bytes += bytes.length;
    }
    if (this.#isJson) this.#buffer[++this.bytes] = COMMA;
    const promise = this.#results.then(this.#nextResult);
    this.#ends.push(this.bytes);
    this.#promises.push(promise);
    return promise;
  }

  /** Nothing may be added afterwards. */
  body(): Uint8Array<ArrayBuffer> {
    if (this.#isJson) this.#buffer[this.bytes] = CLOSING_BRACKET;
    return this.#buffer.subarray(this.#isJson ? 0 : 1, this.bytes + 1);
  }

  /** `offsetBefore` gets the number of bytes that follow an append in this batch. */
  resolve(offsetBefore: (bytes: number) => string): void {
    this.#settle((index) => offsetBefore(this.bytes - this.#ends[index]!));
  }

  reject(error: unknown): void {
    this.#promises.forEach(ignorable);
    this.#settle(Promise.reject(error));
  }

  /** Passes each append to `add`, whose result becomes its own. */
  transfer(add: (data: Data) => Promise<string>): void {
    const results = this.#ends.map((end, index) => {
      return add(this.#buffer.subarray((this.#ends[index - 1] ?? 0) + 1, this.#isJson ? end : end + 1));
    });
    this.#promises.forEach(ignorable);
    this.#settle((index) => results[index]!);
  }

  /** Returns the free part of the buffer, with space for this many bytes and a comma. */
  #reserve(bytes: number): Uint8Array {
    const needed = this.bytes + bytes + 2;
    if (needed > this.#buffer.length) {
      const larger = new Uint8Array(Math.max(needed, 2 * this.#buffer.length));
      larger.set(this.#buffer);
      this.#buffer = larger;
    }
    return this.#buffer.subarray(this.bytes + 1);
  }
}
