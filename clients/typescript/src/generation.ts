// Follows the parts of one result of the AI SDK, and decides whether its output is the model's whole answer.
import type { HoldfastError } from "./error.js";
import { incomplete } from "./finish_reasons.js";
import { failureOf, hasUnknownReason, type Part } from "./parts.js";

export interface FinishOptions {
  /**
   * Version 5 of the SDK, and a UI message stream of any version, can report a truncated answer in the same way as a
   * finish reason that the SDK does not know. Both fail by default. With this option, both are `complete`.
   */
  acceptUnknownFinishReason?: boolean;
}

export type OutputType = "text" | "reasoning";

interface Step {
  content?: readonly { type: string; text?: string }[];
}

export function notUnderstood(detail: string): TypeError {
  return new TypeError(
    `the source is not a result of the AI SDK's streamText(): ${detail}; pass an iterable of its text instead`,
  );
}

export function retried(): HoldfastError {
  return incomplete(
    "the AI SDK has retried a step whose output was already written; use the option job instead of streamRetries",
  );
}

export class Generation {
  /** The first failure that a part has reported. */
  failure: unknown;
  readonly #options: FinishOptions;
  #rawFinishReason: string | undefined;
  #isInStep = false;
  #hasFinished = false;

  constructor(options: FinishOptions) {
    this.#options = options;
  }

  observe(part: Part): void {
    if (part.type === "start-step") {
      this.#isInStep = true;
      this.#rawFinishReason = undefined;
    } else if (part.type === "finish-step") {
      this.#isInStep = false;
    } else if (part.type === "raw") {
      // In version 5, only the chunks of an OpenAI-compatible provider have its own reason.
      this.#rawFinishReason = part.rawValue?.choices?.[0]?.finish_reason || this.#rawFinishReason;
    } else if (part.type === "finish") {
      this.#hasFinished = true;
      this.failure ??= this.#failureOfFinish(part);
    } else {
      this.failure ??= failureOf(part);
    }
  }

  /** Call it after the last part. */
  requireFinished(): void {
    if (this.failure) throw this.failure;
    if (!this.#hasFinished) throw incomplete("the model's stream has ended without a finish part");
  }

  /**
   * The output that the SDK has kept as the answer, or undefined if the result does not tell. Call it after the last
   * part. With `streamRetries`, no part marks a retry: the only evidence is that the steps omit the output of the
   * failed call.
   */
  async keptOutput(result: object, types: readonly OutputType[]): Promise<string | undefined> {
    // A transform has stopped the stream, and the SDK has not recorded the last step.
    if (this.#isInStep) return undefined;
    const steps = await (result as { steps?: PromiseLike<readonly Step[]> }).steps;
    if (!Array.isArray(steps) || !steps.every((step: Step) => step.content)) return undefined;
    const content = steps.flatMap((step: Step) => step.content ?? []);
    return content
      .filter(({ type }) => types.includes(type as OutputType))
      .map(({ text }) => text)
      .join("");
  }

  #failureOfFinish(part: Part): unknown {
    if (typeof part.finishReason !== "string") return notUnderstood("its finish part has no finishReason");
    const finish = this.#rawFinishReason ? { rawFinishReason: this.#rawFinishReason, ...part } : part;
    const isUndecidable = hasUnknownReason(finish) && !("rawFinishReason" in finish);
    return isUndecidable && this.#options.acceptUnknownFinishReason ? undefined : failureOf(finish);
  }
}
