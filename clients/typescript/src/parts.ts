// The AI SDK does not throw when its provider fails. It emits a part that says so, and then ends normally.
import { NeedsAdapter } from "./failure.js";
import { failureOfReason, incomplete } from "./finish_reasons.js";
import { PartDecoder } from "./part_decoder.js";
import { type ToolResult, toolResultOf } from "./tool_results.js";

/** A part of `fullStream`, or a chunk of a UI message stream. */
export interface Part {
  type?: string;
  text?: string;
  /** `text` before version 5. */
  textDelta?: string;
  error?: unknown;
  errorText?: string;
  finishReason?: string;
  /** The provider's own reason. Only `fullStream` has it, since version 6. */
  rawFinishReason?: string;
  /** The provider's chunk, with the option `includeRawChunks`. */
  rawValue?: { choices?: { finish_reason?: string | null }[] } | null;
}

/**
 * The failures of OpenAI's Responses API and of AG-UI: a type, and a field that tells it from an application's event.
 */
const OTHER_FAILURES = [
  ["response.failed", "response"],
  ["error", "sequence_number"],
  ["RUN_ERROR", "message"],
] as const;

/**
 * Whether this is a `finish` whose reason the SDK uses both for a truncated stream and for a reason that it does not
 * know.
 */
export function hasUnknownReason({ type, finishReason }: Part): boolean {
  return type === "finish" && (finishReason === "other" || finishReason === "unknown");
}

export function failureOf(part: Part): unknown {
  if (part.type === "error") return part.error ?? incomplete(`the model has failed: ${part.errorText}`);
  if (part.type === "abort") return incomplete("the model was aborted");
  // The reason is optional in a UI message stream.
  if (part.type !== "finish" || !part.finishReason) return undefined;
  const { finishReason, rawFinishReason } = part;
  if (!hasUnknownReason(part)) return failureOfReason(rawFinishReason || finishReason) ?? failureOfReason(finishReason);
  if ("rawFinishReason" in part) return failureOfReason(rawFinishReason);
  return incomplete(
    `the finish reason is ${finishReason}, so the answer may be truncated; see acceptUnknownFinishReason in @holdfast/client/ai-sdk`,
  );
}

/** The types that a stream has even if the model writes nothing. */
const FRAMING = /^(?:start|finish|(?:start|finish)-step|text-(?:start|end)|message-metadata|error|abort)$/;

/** An application's own events of those types have other fields. */
const FRAMING_FIELDS = /^(?:type|id|messageId|(?:message|provider)Metadata|finishReason|errorText|reason)$/;

export function isFraming(chunk: unknown): boolean {
  const part = chunk as Part | null;
  if (!FRAMING.test(String(part?.type))) return false;
  return part!.error instanceof Error || Object.keys(part!).every((field) => FRAMING_FIELDS.test(field));
}

const proseSources = new WeakSet<object>();

/** Marks a source whose strings a model has written. A user can make those look like server-sent events. */
export function asProse<Source extends object>(source: Source): Source {
  proseSources.add(source);
  return source;
}

export const isProse = (source: unknown): boolean => proseSources.has(source as object);

/** The types with which a UI message stream begins the output of a model. */
const OUTPUT_START = /^(?:text-start|reasoning-start|tool-input-start|tool-input-available)$/;
/** The types that it can have within a step. */
const WITHIN_STEP = /^(?:(?:text|reasoning|tool|source|data)-|(?:file|custom|message-metadata|reset-step)$)/;

/** Finds a step of the SDK that has no end. An application's own events may have the type `start-step` too. */
class StepWatcher {
  #isInStep = false;
  /** A part has shown that the source is the SDK's, whatever else it has. */
  #hasProof = false;
  /** So far, the step is exactly what a UI message stream would have. */
  #isLikeSdk = false;
  /** There has been a step that is recognisably the SDK's. */
  hasStep = false;

  get isTruncated(): boolean {
    return this.#isInStep && (this.#hasProof || this.#isLikeSdk);
  }

  observe(part: Part): void {
    const type = typeof part.type === "string" ? part.type : "";
    if (type === "start-step") {
      this.#isInStep = true;
      // These are the fields of `fullStream`.
      this.#hasProof ||= "request" in part && "warnings" in part;
      this.#isLikeSdk = Object.keys(part).length === 1;
    } else if (type === "finish-step" || type === "finish") {
      this.#isInStep = false;
    } else if (this.#isInStep) {
      this.#hasProof ||= OUTPUT_START.test(type);
      this.#isLikeSdk &&= WITHIN_STEP.test(type);
    }
    this.hasStep ||= this.isTruncated;
  }
}

/** Finds a failure in the parts of `fullStream`, of a UI message stream, or of the server-sent events of that. */
export class PartWatcher {
  readonly #decoder = new PartDecoder();
  readonly #steps = new StepWatcher();
  #failure: unknown;
  #isUndecidable = false;
  #followsStart = false;

  /** Returns the results of the tools that the chunk reports. */
  observe(chunk: unknown): ToolResult[] {
    const isEncoded = typeof chunk === "string" || chunk instanceof Uint8Array;
    const results: ToolResult[] = [];
    for (const part of isEncoded ? this.#decoder.decode(chunk) : [chunk]) {
      if (typeof part === "string") this.#steps.observe({ type: part });
      else if (typeof part === "object" && part !== null) this.#observePart(part);
      const result = toolResultOf(typeof part === "string" ? { type: part, toolCallId: "" } : part);
      if (result) results.push(result);
    }
    return results;
  }

  /** Call it when the source has ended. */
  requireFinished(): void {
    if (this.#failure) throw this.#failure;
    if (this.#isUndecidable) {
      throw new NeedsAdapter("a stream with a finish reason that the AI SDK does not know", "uiMessagesOf(result)");
    }
    if (this.#steps.isTruncated) throw incomplete("the source has ended within a step of the model");
  }

  #observePart(part: Part): void {
    // The application's own events may have a `type` too. The SDK's `start` is followed by a step, or by the failure.
    const isOfSdk =
      this.#steps.hasStep || (this.#followsStart && (part.type !== "error" || part.error instanceof Error));
    if (isOfSdk && hasUnknownReason(part) && !("rawFinishReason" in part)) this.#isUndecidable = true;
    else if (part.errorText !== undefined || isOfSdk) this.#failure ??= failureOf(part);
    else if (OTHER_FAILURES.some(([type, field]) => part.type === type && field in part)) {
      this.#failure ??= incomplete(`the source has reported ${part.type}`);
    }
    this.#followsStart = part.type === "start";
    this.#steps.observe(part);
  }
}
