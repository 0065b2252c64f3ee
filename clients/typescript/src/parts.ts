// The AI SDK does not throw when its provider fails. It emits a part that says so, and then ends normally.
import { HoldfastError } from "./error.js";

/** The result of `streamText()`. */
export interface TextResult {
  readonly fullStream: AsyncIterable<{ type: string }>;
}

interface Part {
  type?: string;
  text?: string;
  /** `text` before version 5. */
  textDelta?: string;
  error?: unknown;
  errorText?: string;
  finishReason?: string;
  rawFinishReason?: string;
}

/** The server-sent events of the parts that matter here. */
const EVENT = /^data: (\{"type":"(?:start|start-step|error|abort|finish|RUN_ERROR)".*\})\n\n/gm;
const EVENT_START = 'data: {"type":"';
/** The failures of OpenAI's Responses API and of AG-UI: a type, and a field that tells it from an application's event. */
const OTHER_FAILURES = [["response.failed", "response"], ["error", "sequence_number"], ["RUN_ERROR", "message"]] as const;

function failureOf(part: Part): unknown {
  const incomplete = (message: string) => new HoldfastError("response_incomplete", message);
  if (part.type === "error") return part.error ?? incomplete(`the model has failed: ${part.errorText}`);
  if (part.type === "abort") return incomplete("the model was aborted");
  if (part.type !== "finish") return undefined;
  // The provider has named no reason: its response has ended before the last event.
  // A UI message stream never has the raw reason, so there every `other` counts.
  const isTruncated = part.finishReason === "other" && part.rawFinishReason === undefined;
  // Since version 7, some providers report that as `interrupted`.
  const hasFailed = part.finishReason === "error" || part.finishReason === "interrupted";
  return hasFailed || isTruncated ? incomplete("the model has not finished") : undefined;
}

export async function* textOf({ fullStream }: TextResult): AsyncGenerator<string | undefined, void> {
  for await (const part of fullStream as AsyncIterable<Part>) {
    const failure = failureOf(part);
    if (failure) throw failure;
    if (part.type === "text-delta") yield part.text ?? part.textDelta;
  }
}

/** Finds a failure in the parts of `fullStream`, of a UI message stream, or of the server-sent events of that. */
export class PartWatcher {
  failure: unknown;
  #followsStart = false;
  #hasStep = false;

  observe(chunk: unknown): void {
    if (typeof chunk === "string") {
      if (chunk.startsWith(EVENT_START)) for (const [, json] of chunk.matchAll(EVENT)) this.observe(parse(json!));
    } else if (chunk instanceof Uint8Array) {
      if (chunk[0] === EVENT_START.charCodeAt(0)) this.observe(new TextDecoder().decode(chunk));
    } else if (chunk) {
      const part = chunk as Part;
      // The application's own events may have a `type` too. The SDK's `start` is followed by a step, or by the failure.
      const isOfSdk = this.#hasStep || (this.#followsStart && (part.type !== "error" || part.error instanceof Error));
      if (part.errorText !== undefined || isOfSdk) this.failure ??= failureOf(part);
      else if (OTHER_FAILURES.some(([type, field]) => part.type === type && field in part)) {
        this.failure ??= new HoldfastError("response_incomplete", `the source has reported ${part.type}`);
      }
      this.#followsStart = part.type === "start";
      this.#hasStep ||= part.type === "start-step";
    }
  }
}

function parse(json: string): unknown {
  try {
    return JSON.parse(json);
  } catch {
    return undefined;
  }
}
