// Notices that a tool has finished, because another attempt would repeat its effect.

export interface ToolResult {
  output?: unknown;
  /** The tool has thrown, possibly after its effect. */
  isError: boolean;
  /** The part that has reported it. */
  part: { type: string; toolCallId: string };
  /** The chunk of a UI message stream with its input, if this source has had it. */
  call?: object;
}

export type ToolListener = (result: ToolResult) => Promise<void> | undefined;

/** The types in a UI message stream of the AI SDK, and in its stream of parts. */
const OUTPUTS: unknown[] = ["tool-output-available", "tool-result"];
const ERRORS: unknown[] = ["tool-output-error", "tool-error"];

export function toolResultOf(part: unknown): ToolResult | undefined {
  const { type, toolCallId, output, preliminary } = (part ?? {}) as Record<string, unknown>;
  if (typeof toolCallId !== "string" || preliminary) return undefined;
  const isError = ERRORS.includes(type);
  return isError || OUTPUTS.includes(type) ? { output, isError, part: part as ToolResult["part"] } : undefined;
}

/** The calls that may be running. */
export class RunningTools {
  readonly #calls = new Map<unknown, object | undefined>();

  get count(): number {
    return this.#calls.size;
  }

  /** The source runs these approved calls without announcing them. */
  expect(toolCallIds: string[]): void {
    for (const id of toolCallIds) this.#calls.set(id, undefined);
  }

  observe(chunk: unknown): void {
    const { type, toolCallId, toolCall } = (chunk ?? {}) as { type?: string; toolCallId?: string; toolCall?: object };
    if (type === "tool-input-available" || type === "tool-call") this.#calls.set(toolCallId, chunk as object);
    if (type !== "tool-approval-request" && type !== "tool-output-denied") return;
    this.#calls.delete(toolCallId ?? (toolCall as { toolCallId?: string } | undefined)?.toolCallId);
  }

  /** Returns the result with its call. */
  finish(result: ToolResult): ToolResult {
    const call = this.#calls.get(result.part.toolCallId);
    this.#calls.delete(result.part.toolCallId);
    return { ...result, call };
  }

  clear(): void {
    this.#calls.clear();
  }
}

const reporters = new WeakMap<object, { listener?: ToolListener }>();

/** Creates a source whose chunks do not show its tools. */
export function reportingTools<Source extends object>(create: (report: ToolListener) => Source): Source {
  const reporter: { listener?: ToolListener } = {};
  const source = create((result) => reporter.listener?.(result));
  reporters.set(source, reporter);
  return source;
}

export function listenToTools(source: unknown, listener: ToolListener): void {
  const reporter = reporters.get(source as object);
  if (reporter) reporter.listener = listener;
}
