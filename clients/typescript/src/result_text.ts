// The text of a result of the AI SDK, as the source of a response.
import { CutShort } from "./failure.js";
import { type FinishOptions, Generation, notUnderstood, retried } from "./generation.js";
import { asProse, type Part } from "./parts.js";
import { StepSeparator } from "./step_separator.js";
import { reportingTools, type ToolListener, toolResultOf } from "./tool_results.js";

/** The result of `streamText()`. */
export interface TextResult {
  readonly fullStream: AsyncIterable<{ type: string }>;
}

/** Yields the text of all steps, with blank lines between them, and throws unless the provider has finished. */
export function textOf(result: TextResult, options: FinishOptions = {}): AsyncGenerator<string, void> {
  return asProse(reportingTools((onTool) => piecesOf(result, options, onTool)));
}

/** Each call creates a stream. Version 7 deprecates `fullStream` for `stream`. */
export function partsOf(result: unknown): (ReadableStream<Part> & AsyncIterable<Part>) | undefined {
  const streams = result as Partial<Record<"stream" | "fullStream", ReturnType<typeof partsOf>>> | undefined;
  return streams?.stream ?? streams?.fullStream;
}

async function* piecesOf(
  result: TextResult,
  options: FinishOptions,
  onTool: ToolListener,
): AsyncGenerator<string, void> {
  const parts = partsOf(result);
  if (!parts) throw notUnderstood("it has no fullStream");
  const generation = new Generation(options);
  const transcript = new Transcript();
  const steps = new StepSeparator();
  for await (const part of parts) {
    generation.observe(part);
    // An answer that was cut short keeps the text that is withheld.
    if (generation.failure && !(generation.failure instanceof CutShort)) throw generation.failure;
    const toolResult = toolResultOf(part);
    if (toolResult) await onTool(toolResult);
    if (part.type === "start-step") steps.startStep();
    const text = steps.separate(transcript.add(part));
    if (text) yield text;
  }
  if (!generation.failure) generation.requireFinished();
  const rest = steps.separate(transcript.rest(await generation.keptOutput(result, ["text"])));
  if (rest) yield rest;
  generation.requireFinished();
}

/**
 * Written text cannot be retracted. A second text part within a step is either more of the answer or a retry of the
 * step, and the SDK tells which only at the end. Its text is therefore withheld for as long as it repeats that of the
 * step.
 */
class Transcript {
  #written = "";
  /** The position in `#written` at which the current step begins. */
  #stepStart = 0;
  #withheld: string | undefined;

  /** Returns the text to write now. */
  add(part: Part): string {
    if (part.type === "text-delta") return this.#addText(part.text ?? part.textDelta);
    const hasText = this.#written.length > this.#stepStart;
    if (part.type === "reset-step" && hasText) throw retried();
    if (part.type === "text-start" && hasText) this.#withheld ??= "";
    // An empty `#withheld` has repeated nothing, so a new step ends the suspicion.
    if (part.type === "start-step" && !this.#withheld) {
      this.#withheld = undefined;
      this.#stepStart = this.#written.length;
    }
    return "";
  }

  /** Returns the text that completes the answer, given the text that the SDK has kept. */
  rest(kept: string | undefined): string {
    const withheld = this.#withheld ?? "";
    // Lengths are compared, because the deltas of concurrent parts interleave.
    if (kept === undefined || kept.length >= this.#written.length + withheld.length) return withheld;
    if (!kept.startsWith(this.#written)) throw retried();
    return kept.slice(this.#written.length);
  }

  #addText(delta: unknown): string {
    if (typeof delta !== "string") throw notUnderstood("its text-delta part has no text");
    const text = (this.#withheld ?? "") + delta;
    if (this.#withheld !== undefined) {
      // Once the whole step has been repeated, nothing is left to compare, and the rest waits for the end.
      const expected = this.#written.slice(this.#stepStart + this.#withheld.length);
      const mayBeRetry = expected.startsWith(delta) || delta.startsWith(expected);
      this.#withheld = mayBeRetry ? text : undefined;
      if (mayBeRetry) return "";
    }
    this.#written += text;
    return text;
  }
}
