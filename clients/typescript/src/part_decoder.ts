// Extracts the parts that decide an ending from server-sent events, wherever the chunks are split.
// Of all other events, it takes only the type. It accepts any text, because the source may not be an event stream.

/** An event stream begins with a field or a comment. */
const BEGINNING = /^(?:data|event|id|retry)?:/;
const BEGINNING_LENGTH = "event:".length;
const EVENT = /^data: ?\{"type": ?"(?:start|start-step|finish-step|error|abort|finish|RUN_ERROR)"/;
const OTHER_EVENT = /^data: ?\{(?:"type": ?"([^"]*))?/;
/** The beginning of a line that has its type. */
const HEAD_LENGTH = 'data: {"type": "tool-input-available"'.length;
/** Bounds the memory for a line that never ends. */
const LINE_MAX = 16 * 1024 * 1024;

export class PartDecoder {
  readonly #utf8 = new TextDecoder();
  /** Undefined until enough text has arrived. An answer in prose is never examined, so it may quote an event. */
  #isEventStream: boolean | undefined;
  /** The beginning of the current line. */
  #line = "";
  /** The rest of that line is not needed. */
  #isSkipping = false;

  /** Returns the parts that decide an ending, and the type of each other object, which is empty if it has none. */
  decode(chunk: string | Uint8Array): (object | string)[] {
    if (this.#isEventStream === false) return [];
    let text = typeof chunk === "string" ? chunk : this.#utf8.decode(chunk, { stream: true });
    if (this.#isEventStream === undefined) {
      text = (this.#line + text).trimStart();
      this.#line = text;
      if (text.length < BEGINNING_LENGTH) return [];
      this.#line = "";
      this.#isEventStream = BEGINNING.test(text);
      if (!this.#isEventStream) return [];
    }
    const pieces = text.split("\n");
    const unfinished = pieces.pop()!;
    const parts = pieces.flatMap((piece) => this.#endLine(piece));
    this.#extendLine(unfinished);
    return parts;
  }

  #extendLine(piece: string): void {
    if (this.#isSkipping) return;
    const line = this.#line + piece;
    // The type is tested once, as soon as the line is long enough to contain it.
    const isOtherEvent = this.#line.length < HEAD_LENGTH && line.length >= HEAD_LENGTH && !EVENT.test(line);
    this.#isSkipping = isOtherEvent || line.length > LINE_MAX;
    this.#line = this.#isSkipping ? line.slice(0, HEAD_LENGTH) : line;
  }

  #endLine(piece: string): (object | string)[] {
    this.#extendLine(piece);
    const line = this.#line;
    this.#line = "";
    this.#isSkipping = false;
    if (!EVENT.test(line)) {
      const other = OTHER_EVENT.exec(line);
      return other ? [other[1] ?? ""] : [];
    }
    try {
      return [JSON.parse(line.slice("data:".length)) as object];
    } catch {
      return [];
    }
  }
}
