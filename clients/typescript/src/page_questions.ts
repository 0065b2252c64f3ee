// Reads from the messages of `useChat` what the page asks, and from the turns what the page has yet to do.
import { isFailure, MessageChunks } from "./chat_chunks.js";
import { type Decision, promptOf, type Question } from "./chat_layout.js";
import type { StoredTurn } from "./chat_turns.js";
import { isTool, stepsOf, type UiMessage } from "./chat_ui_messages.js";

/** The content of a question, which is a plain text unless the message or its request has more. */
export function contentOf(
  { parts, metadata }: UiMessage,
  body: unknown,
  unsent: Decision[],
): Pick<Question, "prompt" | "input"> {
  // An approval has no effect without a continuation.
  const settling = unsent.filter(({ approved, output, errorText }) => !approved || (errorText ?? output) !== undefined);
  const decisions = settling.length > 0 ? settling : undefined;
  // A copy, because the page may change its messages before a request is repeated.
  const input = JSON.parse(JSON.stringify({ parts, metadata, body, decisions })) as object;
  const [part] = parts;
  const isText = parts.length === 1 && part?.type === "text" && Object.keys(part).length === 2;
  const prompt = promptOf(input);
  return isText && Object.keys(input).length === 1 ? { prompt } : { prompt, input };
}

/** The state of a message after these turns of it. */
export function replayed(turns: StoredTurn[]): MessageChunks {
  const message = new MessageChunks("page");
  for (const turn of turns) message.replay(turn);
  return message;
}

/** What the page has added to the calls that are open after these turns of the message. */
export function decisionsIn({ parts }: UiMessage, turns: StoredTurn[]): Decision[] {
  const message = replayed(turns);
  return [...message.openCalls.all].flatMap(([toolCallId, call]) => {
    const part = parts.findLast((part) => part.toolCallId === message.pageIdOf(toolCallId));
    const { approved, reason } = (call.approved === undefined ? (part?.approval ?? {}) : {}) as Partial<Decision>;
    const decision: Decision = { toolCallId, approved, reason };
    if (part?.state === "output-available" && !part.preliminary) decision.output = part.output ?? null;
    else if (part?.state === "output-error") decision.errorText = String(part.errorText);
    else if (approved === undefined) return [];
    return message.openCalls.accepts(decision) ? decision : [];
  });
}

/** The calls that wait for a tool of the page, by their ids in the page. */
export function callsForPage(turns: StoredTurn[]): string[] {
  const message = replayed(turns);
  return [...message.openCalls.all]
    .filter(([, { hasInput, isOfProvider, approvalId }]) => hasInput && !isOfProvider && approvalId === undefined)
    .map(([toolCallId]) => message.pageIdOf(toolCallId));
}

/** Only a stream can set the error of `useChat`, make it run a tool, or make it send the next step by itself. */
export function needsReplay(exchange: StoredTurn[], { parts }: UiMessage): boolean {
  const last = exchange.at(-1)!;
  if (last.closeReason !== "complete") return isFailure(last);
  if (replayed(exchange).openCalls.all.size > 0) return callsForPage(exchange).length > 0;
  const lastStep = stepsOf(parts).at(-1)!;
  return lastStep.some((part) => isTool(part) && !part.providerExecuted);
}
