// A branch as the messages of the AI SDK, with files, reasoning, tool calls and decisions.
import { EMPTY_QUESTION, noticeOf, valuesOfModel, withoutRejected } from "./chat_conversation.js";
import { fieldsOf } from "./chat_layout.js";
import { exchangesOf } from "./chat_tool_calls.js";
import type { StoredTurn } from "./chat_turns.js";
import {
  builderOf,
  isTool,
  messageOfAnswer,
  messageOfQuestion,
  type ReadMessages,
  stepsOf,
} from "./chat_ui_messages.js";
import type { UiMessage, UiPart } from "./chat_ui_messages.js";

/** The two functions of `ai`, and the options of the second, such as `tools`. */
export interface ModelMessagesOptions<Result> {
  readUIMessageStream: ReadMessages<unknown, never>;
  // It is generic, so TypeScript cannot infer the type of its options.
  convertToModelMessages: (messages: never[], options?: never) => Result;
  [option: string]: unknown;
}

/** The options of `convertToModelMessages` that decide what a part becomes. */
interface Conversion {
  tools?: Record<string, { execute?: unknown } | undefined>;
  convertDataPart?: (part: UiPart) => unknown;
}

const CONTINUE: UiMessage = { id: "continue", role: "user", parts: [{ type: "text", text: "[Continue.]" }] };

const isBlank = ({ type, text }: UiPart) => type === "text" && !(text as string).trim();
const isApproved = ({ state, approval }: UiPart) => state === "approval-responded" && fieldsOf(approval).approved;

/** The messages for `streamText()` or an agent. After an approval, the SDK runs the tool when it gets them. */
export async function modelMessagesOf<Result>(
  context: { turns: StoredTurn[] },
  options: ModelMessagesOptions<Result>,
): Promise<Awaited<Result>> {
  if (!Array.isArray(context?.turns)) throw new TypeError("modelMessagesOf() takes the third argument of generate");
  const { readUIMessageStream, convertToModelMessages, ...conversion } = options;
  const { tools, convertDataPart } = conversion as Conversion;
  const build = builderOf(readUIMessageStream);
  const question = context.turns.at(-1)!;
  const isContent = (part: UiPart) =>
    part.type.startsWith("data-")
      ? Boolean(convertDataPart?.(part))
      : ["text", "file"].includes(part.type) || isTool(part);
  const willRun = (part: UiPart) =>
    Boolean(question.decisions?.some(({ toolCallId }) => toolCallId === part.toolCallId)) && canRun(part, tools);

  const messages: UiMessage[] = [];
  const exchanges = exchangesOf(withoutRejected(context.turns));
  for (const [index, exchange] of exchanges.entries()) {
    messages.push(withContent(messageOfQuestion(exchange[0]), EMPTY_QUESTION, isContent));
    if (exchange[0] === question) break;
    const next = exchanges[index + 1]?.[0];
    const written = exchange.map((turn) => ({ ...turn, values: valuesOfModel(turn) }));
    const answer = await messageOfAnswer(written, next, "model", build);
    const parts = answer.parts
      .filter(({ type }) => type !== "data-ending")
      .flatMap((part) => (isApproved(part) && !next && willRun(part) ? part : settled(part)));
    const notice = noticeOf(exchange.findLast((turn) => turn !== question)!);
    messages.push(withContent({ ...answer, parts: withApprovedLast(parts) }, notice, isContent));
  }
  // Some providers reject a conversation that ends with the text of the assistant.
  if (question.decisions && !endsWithTool(messages.at(-1))) messages.push(CONTINUE);
  return await convertToModelMessages(messages as never[], conversion as never);
}

/** A tool without `execute` runs in the page, which has sent no result. */
function canRun({ type, toolName = type.slice("tool-".length), providerExecuted }: UiPart, tools: Conversion["tools"]) {
  const tool = tools?.[toolName as string];
  return Boolean(providerExecuted || !tool || tool.execute);
}

/** Providers reject a tool call without a result. */
function settled(part: UiPart): UiPart[] {
  if (!isTool(part)) return [part];
  const { state, preliminary, approval, ...call } = part;
  if (state === "input-streaming" || (call.input === undefined && call.rawInput === undefined)) return [];
  const hasResult = (state as string).startsWith("output-") && !preliminary;
  if (hasResult || fieldsOf(approval).approved === false) return [part];
  return [{ ...call, state: "output-error", output: undefined, errorText: "The call has got no result." }];
}

/** The SDK runs only the approved calls of the last step. Another step follows one that was continued undecided. */
function withApprovedLast(parts: UiPart[]): UiPart[] {
  const earlier = stepsOf(parts).slice(0, -1).flat().filter(isApproved);
  if (earlier.length === 0) return parts;
  return [...parts.filter((part) => !isApproved(part)), { type: "step-start" }, ...parts.filter(isApproved)];
}

/** Providers also reject blank text, a message without content, and reasoning that has led to nothing. */
function withContent(message: UiMessage, notice: string, isContent: (part: UiPart) => boolean): UiMessage {
  const steps = stepsOf(message.parts.filter((part) => !isBlank(part)));
  const isNeeded = (part: UiPart) => isContent(part) || part.type === "custom" || part.type === "steering-message";
  // A step without output may still deliver the late result of a tool.
  const parts = steps.flatMap((step) =>
    step.some(isNeeded) ? step : step.filter(({ type }) => type === "step-start"),
  );
  return { ...message, parts: parts.some(isContent) ? parts : [...parts, { type: "text", text: notice }] };
}

function endsWithTool(message: UiMessage | undefined): boolean {
  const last = stepsOf(message?.parts ?? []).findLast((step) => step.some(({ type }) => type !== "step-start")) ?? [];
  return last.some((part) => isTool(part) && (!part.providerExecuted || part.approval));
}
