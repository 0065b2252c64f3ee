// The failures that would recur in another attempt.
import { FetchError } from "@durable-streams/client";

import type { Ending, Lifecycle } from "./lifecycle.js";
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

/** A limit or a filter of the provider has ended the answer. */
export class CutShort extends FailResponse {
  readonly code = "response_incomplete";
  readonly finishReason: string;

  constructor(finishReason: string) {
    super();
    this.message = `the answer was cut short: its finish reason is ${finishReason}`;
    this.finishReason = finishReason;
  }
}

/** The source does not show whether the provider has finished. */
export class NeedsAdapter extends TypeError {
  constructor(source: string, adapter: string) {
    super(`${source} does not show whether the model has finished; pass ${adapter} of @holdfast/client/ai-sdk instead`);
  }
}

/** The statuses below 500 that the SDKs of the providers retry. */
const TRANSIENT = [408, 409, 425, 429];
/** The errors with which the AI SDK refuses the content of a message before it sends a request. */
const UNUSABLE_CONTENT: unknown[] = ["AI_UnsupportedFunctionalityError", "AI_InvalidDataContentError"];
/** Bounds a cycle of causes. */
const CAUSES_MAX = 5;

/** The status with which a provider has rejected the request for good. */
export function rejectionOf(error: unknown, depth = 0): number | undefined {
  // A request of the source to the cluster may succeed later, for example with a renewed access token.
  if (typeof error !== "object" || !error || error instanceof FetchError || depth > CAUSES_MAX) return undefined;
  const { name, statusCode, status = statusCode, cause, lastError = cause } = error as Record<string, unknown>;
  if (UNUSABLE_CONTENT.includes(name)) return 400;
  if (typeof status !== "number") return rejectionOf(lastError, depth + 1);
  if (status < 400 || status >= 500 || TRANSIENT.includes(status)) return undefined;
  // The status is that of an attached URL.
  return name === "AI_DownloadError" ? 400 : status;
}

export const isPermanent = (error: unknown): boolean => error instanceof NeedsAdapter || Boolean(rejectionOf(error));

/** Adds the finish reason to the ending of an answer that was cut short. */
export function endingAfter(failure: FailResponse | undefined, ending: Ending): Ending {
  const isCut = failure instanceof CutShort && ending.closeReason === "failed";
  return isCut ? { ...ending, finishReason: failure.finishReason } : ending;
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
