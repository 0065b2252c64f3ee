// A failure that the application decides on, and explains to the readers of the response.
import type { Lifecycle } from "./lifecycle.js";
import { isJson } from "./message.js";
import type { Writer } from "./writer.js";

/** Thrown by a source: the response ends with this message, and closes as `failed` without further attempts. */
export class FailResponse extends Error {
  override readonly name = "FailResponse";
  /** What readers get: text, or any value in a JSON stream. */
  readonly output: unknown;

  constructor(message?: unknown) {
    super(typeof message === "string" ? message : "the application has failed the response");
    this.output = message;
  }
}

/** The error itself, or the first such error in an `AggregateError`, as `Promise.any()` throws it. */
export function failureIn(error: unknown): FailResponse | undefined {
  if (error instanceof AggregateError) return error.errors.map(failureIn).find(Boolean);
  return error instanceof FailResponse ? error : undefined;
}

/** Appends the message after the output so far. Rejects if either cannot be stored. */
export async function appendMessage(
  { output }: FailResponse,
  writer: Writer,
  stream: Lifecycle,
  contentType: string,
): Promise<void> {
  await writer.flush();
  if (output === undefined || output === "") return;
  // The writer forgets `firstSeq` once it has stored a chunk, which may end within a word.
  const followsText = !isJson(contentType) && stream.firstSeq === undefined;
  await writer.append(followsText && typeof output === "string" ? `\n\n${output}` : output);
}
