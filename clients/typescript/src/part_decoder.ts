// Extracts the parts that decide an ending from server-sent events, wherever the chunks are split.
// It passes over all other events unparsed, and accepts any text, because the source may not be an event stream at all.

/** An event stream begins with a field or a comment. */
const BEGINNING = /^(?:data|event|id|retry)?:/;
const BEGINNING_LENGTH = "event:".length;
const EVENT = /^data: ?\{"type": ?"(?:start|start-step|finish-step|error|abort|finish|RUN_ERROR)"/;
const EVENT_LENGTH = 'data: {"type": "finish-step"'.length;
/** Bounds the memory for a line that never ends. */
const LINE_MAX = 16 * 1024 * 1024;

export class PartDecoder {
  readonly #utf8 = new TextDecoder();
  /** Undefined until enough text has arrived. An answer in prose is never examined, so it may quote an event. */
  #isEventStream: boolean | undefined;
  /** The beginning of the current line; undefined if that line is skipped. */
  #line: string | undefined = "";

  decode(chunk: string | Uint8Array): object[] {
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
    if (this.#line === undefined) return;
    const line = this.#line + piece;
    // The type is tested once, as soon as the line is long enough to contain it.
    const isOtherEvent = this.#line.length < EVENT_LENGTH && line.length >= EVENT_LENGTH && !EVENT.test(line);
    this.#line = isOtherEvent || line.length > LINE_MAX ? undefined : line;
  }

  #endLine(piece: string): object[] {
    this.#extendLine(piece);
    const line = this.#line;
    this.#line = "";
    if (line === undefined || !EVENT.test(line)) return [];
    try {
      return [JSON.parse(line.slice("data:".length)) as object];
    } catch {
      return [];
    }
  }
}
