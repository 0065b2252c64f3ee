// Notices that a tool has finished, because another attempt would repeat its effect.

export interface ToolResult {
  output?: unknown;
  /** The tool has thrown, possibly after its effect. */
  isError: boolean;
}

export type ToolListener = (result: ToolResult) => Promise<void> | undefined;

/** The types in a UI message stream of the AI SDK, and in its stream of parts. */
const OUTPUTS: unknown[] = ["tool-output-available", "tool-result"];
const ERRORS: unknown[] = ["tool-output-error", "tool-error"];

export function toolResultOf(part: unknown): ToolResult | undefined {
  const { type, toolCallId, output, preliminary } = (part ?? {}) as Record<string, unknown>;
  if (typeof toolCallId !== "string" || preliminary) return undefined;
  if (OUTPUTS.includes(type)) return { output, isError: false };
  return ERRORS.includes(type) ? { isError: true } : undefined;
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
