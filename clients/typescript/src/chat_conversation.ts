// The conversation that a model gets with a question.
import type { Question } from "./chat_layout.js";
import { loadTurns } from "./chat_turns.js";
import { AS_MESSAGES, isBeginning, type Message } from "./message.js";
import { query, streamPath } from "./paths.js";
import type { Transport } from "./transport.js";

export interface ChatMessage {
  role: "user" | "assistant";
  content: string;
}

/** The question, preceded by those of the last `turns` turns that have an answer. */
export async function conversationOf(
  transport: Transport,
  chat: string,
  question: Message<Question>,
  turns: number,
  signal: AbortSignal,
): Promise<ChatMessage[]> {
  const earlier = await messagesBefore(transport, chat, question.offset, turns, signal);
  const messages: ChatMessage[] = [];
  for await (const {
    turn: { prompt, text, closeReason },
  } of loadTurns(transport, chat, earlier, signal)) {
    // A failed answer may end with a message for the page, which the model has not written.
    const isUsable = closeReason === "complete" || closeReason === "cancelled";
    if (isUsable && text) messages.push({ role: "user", content: prompt }, { role: "assistant", content: text });
  }
  messages.push({ role: "user", content: question.value.prompt });
  return messages;
}

/** Unlike `read()`, this does not depend on the length of the chat, or on the questions that are queued. */
async function messagesBefore(
  transport: Transport,
  chat: string,
  before: string,
  count: number,
  signal: AbortSignal,
): Promise<Message[]> {
  if (count === 0 || isBeginning(before)) return [];
  const call = { persistent: true, retryMs: transport.retryMs, signal };
  const pages: Message[][] = [];
  for (let start: { tail?: number; offset?: string } = { tail: count }; ;) {
    const response = await transport.request(streamPath(chat) + query({ ...start, before, ...AS_MESSAGES }), call);
    const page = (await response.json()) as Message[];
    pages.push(page);
    const offset = page[page.length - 1]?.next ?? before;
    // Offsets sort as text.
    if (offset >= before) return pages.flat();
    start = { offset };
  }
}
