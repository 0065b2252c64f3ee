// Loads the answers to many questions in few requests, without waiting for those that are missing or open.
import { asDelta } from "./chat_chunks.js";
import { answerStreamOf, isQuestion, type Question, substituteOf } from "./chat_layout.js";
import { HoldfastError, UNEXPECTED_RESPONSE } from "./error.js";
import { type CloseReason, isBeginning, type Message } from "./message.js";
import { query } from "./paths.js";
import type { Transport } from "./transport.js";
import { backoffMs, sleep, throwIfAborted } from "./waiting.js";

/** An answer, or a piece of one. */
export interface AnswerContent {
  /** Of a JSON answer: its strings, and the deltas of the AI SDK's text parts, without those of retracted steps. */
  text: string;
  /** The values of a JSON answer other than strings. Absent if there are none. */
  parts?: unknown[];
}

/** A question, and its answer so far. */
export interface Turn extends Question, AnswerContent {
  /** Absent while the answer is queued or running. */
  closeReason?: CloseReason;
  /** The offset after the question, for `after`. */
  next: string;
}

export interface LoadedTurn {
  turn: Turn;
  /** The answer as it is stored. A turn lacks the order of strings and parts. */
  values: unknown[];
  /** The offset at which the answer continues, unless its stream is missing or trimmed. */
  offset?: string;
}

interface Answer {
  chunks: unknown[][];
  offset?: string;
  closeReason?: CloseReason;
  isTrimmed?: boolean;
}

/** An item of `POST /v1/follow`, without envelopes. */
interface PlainItem {
  stream: string;
  offset: string;
  streamNextOffset: string;
  data?: string | unknown[];
  upToDate?: boolean;
  streamClosed?: boolean;
  closeReason?: CloseReason;
  error?: string;
  message?: string;
}

/** Each has two streams, which stay below the default of `http.follow_streams`. */
const QUESTIONS_MAX = 100;

const typeOf = (chunk: unknown): unknown => (chunk as { type?: unknown } | null)?.type;

/** Whether the chunk removes the output since the last `start-step`. */
export const isRetraction = (chunk: unknown): boolean => typeOf(chunk) === "reset-step";

/** Chunks with a retraction must begin where the answer does. */
export function contentOf(chunks: unknown[]): AnswerContent {
  let text = "";
  let beforeStep = "";
  for (const chunk of chunks) {
    if (typeOf(chunk) === "start-step") beforeStep = text;
    else if (isRetraction(chunk)) text = beforeStep;
    else text += textOfChunk(chunk);
  }
  const parts = chunks.filter((chunk) => typeof chunk !== "string");
  return parts.length > 0 ? { text, parts } : { text };
}

function textOfChunk(chunk: unknown): string {
  if (typeof chunk === "string") return chunk;
  const delta = asDelta(chunk);
  return delta?.type === "text-delta" ? delta.delta : "";
}

/** Yields a turn for each question among the messages, in their order. */
export async function* loadTurns(
  transport: Transport,
  chat: string,
  messages: Message[],
  signal?: AbortSignal,
): AsyncGenerator<LoadedTurn, void> {
  const questions = messages.filter((message): message is Message<Question> => isQuestion(chat, message.value));
  for (let start = 0; start < questions.length; start += QUESTIONS_MAX) {
    const page = questions.slice(start, start + QUESTIONS_MAX);
    const streams = page.map(({ value }) => answerStreamOf(chat, value.id));
    const answers = await loadAnswers(transport, [...streams, ...streams.map(substituteOf)], signal);
    for (const {
      value: { id, prompt },
      next,
    } of page) {
      const stream = answerStreamOf(chat, id);
      const substitute = answers.get(substituteOf(stream))!;
      const { chunks, offset, closeReason } = substitute.closeReason ? substitute : answers.get(stream)!;
      const values = chunks.flat();
      yield { turn: { id, prompt, ...contentOf(values), closeReason, next }, values, offset };
    }
  }
}

async function loadAnswers(
  transport: Transport,
  streams: string[],
  signal?: AbortSignal,
): Promise<Map<string, Answer>> {
  const answers = new Map<string, Answer>(streams.map((stream) => [stream, { chunks: [] }]));
  for (let unread = streams; unread.length > 0;) {
    const offsets = Object.fromEntries(unread.map((stream) => [stream, answers.get(stream)!.offset ?? null]));
    // A stream without an item does not exist, so it is not requested again.
    const behind = new Set<string>();
    for (const item of await poll(transport, offsets, signal)) {
      const { stream, error, data = [] } = item;
      if (error === "stream_unavailable") throw new HoldfastError(error, `${stream}: ${item.message}`, { status: 503 });
      if (item.upToDate || item.streamClosed) behind.delete(stream);
      else behind.add(stream);
      if (error === "stream_deleted") {
        // Another attempt has begun since the previous request.
        answers.set(stream, { chunks: [] });
        continue;
      }
      const answer = answers.get(stream)!;
      answer.isTrimmed ||= error === "offset_trimmed" || (!answer.offset && !isBeginning(item.offset));
      answer.chunks.push(typeof data === "string" ? [data] : data);
      answer.offset = item.streamNextOffset;
      if (item.streamClosed) answer.closeReason = item.closeReason ?? "complete";
    }
    unread = [...behind];
  }
  for (const [stream, { isTrimmed, closeReason }] of answers) {
    // The rest of an answer can say the opposite of the whole.
    if (isTrimmed) answers.set(stream, { chunks: [], closeReason: closeReason && "failed" });
  }
  return answers;
}

/** Reads one event. Unlike `follow()`, this fails once the cluster has been unreachable for `retryMs`. */
async function poll(
  transport: Transport,
  streams: Record<string, string | null>,
  signal?: AbortSignal,
): Promise<PlainItem[]> {
  const path = `/v1/follow${query({ live: "false", offsets: "qualified", errors: "inline" })}`;
  const { retryMs } = transport;
  const deadline = performance.now() + retryMs;
  for (let failures = 0; ; failures++) {
    const response = await transport.request(path, {
      json: { streams },
      idempotent: true,
      persistent: true,
      retryMs,
      signal,
    });
    // The transport does not repeat a request whose events are cut off.
    const text = await response.text().catch(() => "");
    throwIfAborted(signal);
    // The text after the last line break is incomplete.
    const data = text
      .split("\n")
      .slice(0, -1)
      .find((line) => line.startsWith("data:"));
    if (data) return JSON.parse(data.slice("data:".length)) as PlainItem[];
    if (performance.now() >= deadline) {
      throw new HoldfastError(UNEXPECTED_RESPONSE, "the responses of /v1/follow end before their event");
    }
    await sleep(backoffMs(failures), signal);
  }
}
