// Splits a body into lines as it arrives.

const NEWLINE = 10;
/** Created on demand, because React Native may have no `TextDecoder`. */
let stateless: TextDecoder | undefined;

export class Lines {
  readonly #onLine: (line: string) => void;
  #decoder: TextDecoder | undefined;
  #rest = "";

  /** `onLine` gets each complete line that is not empty. */
  constructor(onLine: (line: string) => void) {
    this.#onLine = onLine;
  }

  addBytes(bytes: Uint8Array): void {
    // A chunk that ends with a line ends with a whole character. It needs no decoder with state, which is expensive to
    // create.
    if (!this.#decoder && bytes.at(-1) === NEWLINE) {
      stateless ??= new TextDecoder();
      return this.add(stateless.decode(bytes));
    }
    this.#decoder ??= new TextDecoder();
    this.add(this.#decoder.decode(bytes, { stream: true }));
  }

  add(text: string): void {
    const lines = (this.#rest + text).split("\n");
    this.#rest = lines.pop()!;
    for (const line of lines) if (line) this.#onLine(line);
  }
}
