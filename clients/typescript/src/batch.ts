// The appends of one request: their encoded data, and their promises.

export type Data = string | Uint8Array;

export function dataOf(value: unknown, isJson: boolean): Data {
  if (value instanceof Uint8Array && isJson) throw new TypeError("a JSON stream takes values, not bytes");
  const data = isJson ? JSON.stringify(value) : value;
  if (typeof data !== "string" && !(data instanceof Uint8Array)) {
    if (isJson) throw new TypeError(`this content type takes JSON, not ${typeof value}`);
    const remedy = "for other values, set contentType to application/json";
    throw new TypeError(`this content type takes a string or a Uint8Array, not ${typeof value}; ${remedy}`);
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

const NON_ASCII = /[\u0080-\uffff]/;
/** With the flag `u`, this matches no half of a pair. */
const LONE_SURROGATES = /[\ud800-\udfff]/gu;

export function bytesOf(data: Data): Uint8Array<ArrayBuffer> {
  return typeof data === "string" ? new TextEncoder().encode(data) : (data as Uint8Array<ArrayBuffer>);
}

/** The size of well-formed text in UTF-8. */
function utf8Length(text: string): number {
  let bytes = text.length;
  for (let at = 0; at < text.length; at++) {
    const unit = text.charCodeAt(at);
    if (unit >= 0x80) bytes += unit < 0x800 || (unit >= 0xd800 && unit < 0xe000) ? 1 : 2;
  }
  return bytes;
}

/** Text stays text: most batches hold one token, and travel inside the JSON of a shared request. */
export class Batch {
  /** The size in the stream, where a comma follows each JSON message. */
  bytes = 0;
  readonly #isJson: boolean;
  readonly #parts: Data[] = [];
  readonly #ends: number[] = [];
  readonly #promises: Promise<string>[] = [];
  #body: Data | undefined;
  #settle!: (results: Results | Promise<never>) => void;
  readonly #results = new Promise<Results>((resolve) => {
    this.#settle = resolve;
  });
  #settled = 0;
  /** The callbacks of a promise run in order, so one function serves all appends. */
  readonly #nextResult = (results: Results) => {
    const index = this.#settled;
    this.#settled++;
    return results(index);
  };

  constructor(isJson: boolean) {
    this.#isJson = isJson;
  }

  get count(): number {
    return this.#ends.length;
  }

  get isSealed(): boolean {
    return this.#body !== undefined;
  }

  add(data: Data): Promise<string> {
    if (this.isSealed) throw new Error("a batch has changed after it was sent");
    if (typeof data === "string" && NON_ASCII.test(data)) {
      // As `TextEncoder` does. A lone surrogate would make a whole shared request invalid.
      const text = data.replace(LONE_SURROGATES, "\ufffd");
      this.#parts.push(text);
      this.bytes += utf8Length(text);
    } else {
      // The application may reuse its buffer.
      this.#parts.push(typeof data === "string" ? data : new Uint8Array(data));
      this.bytes += data.length;
    }
    if (this.#isJson) this.bytes++;
    const promise = this.#results.then(this.#nextResult);
    this.#ends.push(this.bytes);
    this.#promises.push(promise);
    return promise;
  }

  /** Returns the body of the append. Nothing may be added afterwards. */
  seal(): Data {
    this.#body ??= this.#join();
    return this.#body;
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
    const results = this.#parts.map(add);
    this.#promises.forEach(ignorable);
    this.#settle((index) => results[index]!);
  }

  #join(): Data {
    if (this.#isJson) return `[${this.#parts.join(",")}]`;
    if (this.#parts.every((part) => typeof part === "string")) return this.#parts.join("");
    const body = new Uint8Array(this.bytes);
    this.#parts.forEach((part, index) => body.set(bytesOf(part), this.#ends[index - 1]));
    return body;
  }
}
