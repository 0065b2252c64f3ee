// A branch as the messages of the AI SDK, with files, reasoning, tool calls and decisions.
import { EMPTY_QUESTION, noticeOf, valuesOfModel, withoutRejected } from "./conversation.js";
import { exchangesOf } from "./tool_calls.js";
import type { StoredTurn } from "./turns.js";
import { builderOf, messageOfAnswer, messageOfQuestion, type ReadMessages } from "./ui_messages.js";
import type { UiMessage, UiPart } from "./ui_messages.js";

/** The two functions of `ai`, and the options of the second, such as `tools`. */
export type ModelMessagesOptions<Options, Result> = {
  readUIMessageStream: ReadMessages<unknown, never>;
  convertToModelMessages: (messages: never[], options?: Options) => Result;
} & NoInfer<Options>;

const CONTINUE: UiMessage = { id: "continue", role: "user", parts: [{ type: "text", text: "[Continue.]" }] };

const isTool = ({ type }: UiPart) => type.startsWith("tool-") || type === "dynamic-tool";
const isBlank = ({ type, text }: UiPart) => type === "text" && !(text as string).trim();
const isContent = (part: UiPart) => part.type === "text" || part.type === "file" || isTool(part);

/** The messages for `streamText()` or an agent. After an approval, the SDK runs the tool when it gets them. */
export async function modelMessagesOf<Options, Result>(
  { turns }: { turns: StoredTurn[] },
  options: ModelMessagesOptions<Options, Result>,
): Promise<Awaited<Result>> {
  if (!Array.isArray(turns)) throw new TypeError("modelMessagesOf() takes the third argument of generate");
  const { readUIMessageStream, convertToModelMessages, ...conversion } = options;
  const build = builderOf(readUIMessageStream);
  const question = turns.at(-1)!;
  const messages: UiMessage[] = [];
  for (const exchange of exchangesOf(withoutRejected(turns))) {
    messages.push(withContent(messageOfQuestion(exchange[0]), EMPTY_QUESTION));
    if (exchange[0] === question) break;
    const written = exchange.map((turn) => ({ ...turn, values: valuesOfModel(turn) }));
    const answer = await messageOfAnswer(written, "model", build);
    const isContinued = exchange.includes(question);
    const parts = answer.parts.flatMap((part) => settled(part, isContinued));
    messages.push(withContent({ ...answer, parts }, noticeOf(exchange.at(-1)!)));
  }
  // Some providers reject a conversation that ends with the text of the assistant.
  if (question.decisions && !endsWithTool(messages.at(-1))) messages.push(CONTINUE);
  return await convertToModelMessages(messages as never[], conversion as Options);
}

/** Providers reject a tool call without a result. Only an approval in the current question may still lead to one. */
function settled(part: UiPart, isContinued: boolean): UiPart[] {
  if (!isTool(part)) return [part];
  const { state, preliminary, input, rawInput, approval, ...call } = part;
  if (input === undefined && rawInput === undefined) return [];
  const hasResult = (state as string).startsWith("output-") && !preliminary;
  const isDenied = (approval as { approved?: boolean } | undefined)?.approved === false;
  if (hasResult || (state === "approval-responded" && (isContinued || isDenied))) return [part];
  return [{ ...call, input, state: "output-error", output: undefined, errorText: "The call has got no result." }];
}

/** They also reject blank text, and a message without content. */
function withContent(message: UiMessage, notice: string): UiMessage {
  const parts = message.parts.filter((part) => !isBlank(part));
  return { ...message, parts: parts.some(isContent) ? parts : [...parts, { type: "text", text: notice }] };
}

function endsWithTool(message: UiMessage | undefined): boolean {
  const parts = message?.parts ?? [];
  const lastContent = parts.findLastIndex(isContent);
  const stepStart = parts.findLastIndex(({ type }, index) => type === "step-start" && index < lastContent);
  return parts.slice(stepStart + 1).some((part) => isTool(part) && (!part.providerExecuted || part.approval));
}
