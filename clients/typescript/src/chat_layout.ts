// The messages of a chat's stream, and the names of the streams that serve its open questions. The Python package has
// the same layout, which docs/internals/chats.md describes.
import type { CloseReason, Message } from "./message.js";
import { streamPath } from "./paths.js";

/** Settles one open tool call. It has `approved`, or a result: `output` or `errorText`. It may have both. */
export interface Decision {
  toolCallId: string;
  approved?: boolean;
  /** For the model: why the call is denied. */
  reason?: string;
  output?: unknown;
  errorText?: string;
}

export interface Question {
  id: string;
  /** The text of its input. */
  prompt: string;
  /** Its input, unless that is a string. */
  input?: unknown;
  /** The id of the turn that it follows; null for none. If it is absent, that is the question before it. */
  parent?: string | null;
  /** Present if it continues the answer of its parent. */
  decisions?: Decision[];
}

/** A question in its chat. */
export interface Asked {
  question: Question;
  /** Makes the name of its buffer unique. Without one, the answer stays in that stream, and gets no record. */
  token?: string;
  offset: string;
  next: string;
}

export interface Outcome {
  closeReason: CloseReason;
  /** With `failed`: the provider's reason, if a limit or a filter has cut the answer short. */
  finishReason?: string;
  /** With `failed`: the application or the provider has refused the question itself, so no later model gets it. */
  rejected?: true;
}

/** The message that holds an answer that has ended. */
export interface AnswerRecord extends Outcome {
  /** The id of the question. */
  answer: string;
  token?: string;
  values: unknown[];
  /** The incarnation of the buffer that had the values. */
  attempt?: string;
  /** That of the chat, so that a listing needs only the last message. */
  title?: string;
}

/** An id is one segment of a name, so it cannot reach the answers of another chat. It has no dot, unlike a suffix. */
const ID = /^[\w-]{1,128}$/;
const TOKEN = /^[0-9a-f]{24}$/;
const CLOSE_REASONS: unknown[] = ["complete", "failed", "cancelled", "abandoned"];

/** Holds an answer whose record the chat has rejected. It overrides the buffer. */
export const SUBSTITUTE = ".ending";
/** Holds the results of `once()`. */
export const STEPS = ".steps";
/** The server's limit, less the longest suffix. */
const NAME_BYTES_MAX = 1024 - SUBSTITUTE.length;

/** The bucket of a chat or a pattern, which is also the default id of its subscription. */
export function bucketOf(name: string): string {
  // A wildcard there would match the answers too.
  const bucket = /^([^/*]+)\/./.exec(name)?.[1];
  if (!bucket) {
    throw new TypeError(`${JSON.stringify(name)} must begin with the name of a bucket and a slash, such as chats/`);
  }
  // Wakes name the streams of this bucket without it.
  if (bucket === "_default") throw new TypeError("chats cannot be in the bucket _default; use another, such as chats/");
  streamPath(name);
  return bucket;
}

/** Each bucket of chats has its own bucket of answers, so that equal names in two of them share no answer. */
export function answersOf(chat: string): string {
  const bucket = bucketOf(chat);
  const answers = bucket === "chats" ? "answers" : `${bucket}-answers`;
  return `${answers}${chat.slice(bucket.length)}/`;
}

/** The response into which the attempts write. */
export function bufferOf(chat: string, { question: { id }, token }: Pick<Asked, "question" | "token">): string {
  return answersOf(chat) + (token ? `${id}.${token}` : id);
}

/** The buffer, and the streams that are named after it. */
export function streamsOf(chat: string, asked: Asked): string[] {
  return ["", STEPS, SUBSTITUTE].map((suffix) => bufferOf(chat, asked) + suffix);
}

/** Exists if a stop has arrived before its question. */
export const earlyStopOf = (chat: string, id: string): string => `${answersOf(chat)}${id}.stop`;

const hex = (word: number) => (word >>> 0).toString(16).padStart(8, "0");

/** FNV-1a. The name itself would show a reader of a fork whose chat it came from. */
function hashOf(chat: string): string {
  const bytes = new TextEncoder().encode(chat);
  return hex(bytes.reduce((hash, byte) => Math.imul(hash ^ byte, 0x01000193), 0x811c9dc5));
}

export function newToken(chat: string): string {
  // A token is no secret, and React Native has no `crypto`.
  const random = () => hex(Math.random() * 2 ** 32);
  return hashOf(chat) + random() + random();
}

/** Whether the question was asked in another chat. No worker answers it here. */
export const isInherited = (chat: string, { token }: Asked): boolean => !!token && !token.startsWith(hashOf(chat));

export const isId = (id: unknown): id is string => typeof id === "string" && ID.test(id);

function fitsName(chat: string, id: string, token: string | undefined): boolean {
  return new TextEncoder().encode(bufferOf(chat, { question: { id, prompt: "" }, token })).length <= NAME_BYTES_MAX;
}

/** Why a question with this id could get no answer in this chat, or nothing if it can. */
export function problemOfId(chat: string, id: unknown, token?: string): string | undefined {
  if (!isId(id)) return `the id of a question must be 1 to 128 letters, digits, "-" or "_", not ${JSON.stringify(id)}`;
  if (!fitsName(chat, id, token)) {
    return `the name of the answer would exceed ${NAME_BYTES_MAX} bytes; shorten the name of the chat or the id`;
  }
  return undefined;
}

export const fieldsOf = (value: unknown): Record<string, unknown> =>
  typeof value === "object" && value !== null ? (value as Record<string, unknown>) : {};

/** The parts of an input that has the shape of a UI message of the AI SDK. */
export function partsOfInput(input: unknown): Record<string, unknown>[] | undefined {
  const { parts } = fieldsOf(input);
  return Array.isArray(parts) ? parts.map(fieldsOf) : undefined;
}

export function promptOf(input: unknown): string {
  if (typeof input === "string") return input;
  const texts = partsOfInput(input)?.flatMap(({ type, text }) =>
    type === "text" && typeof text === "string" ? text : [],
  );
  const { text } = fieldsOf(input);
  return texts?.join("\n") ?? (typeof text === "string" ? text : JSON.stringify(input));
}

export function isDecision(value: unknown): value is Decision {
  const { toolCallId, approved, reason = "", output, errorText } = fieldsOf(value);
  const hasResult = output !== undefined || errorText !== undefined;
  const hasTexts = [toolCallId, reason, errorText ?? ""].every((text) => typeof text === "string");
  return hasTexts && (approved === undefined ? hasResult : typeof approved === "boolean");
}

/** Any client that may append can store other values in a chat. */
export function askedIn(chat: string, { value, offset, next }: Message): Asked | undefined {
  const { id, prompt, input, parent, decisions, token } = fieldsOf(value);
  const hasToken = typeof token === "string" && TOKEN.test(token);
  if (!isId(id) || !fitsName(chat, id, hasToken ? token : undefined)) return undefined;
  // The other fields of such a message are the application's own.
  if (!hasToken) return typeof prompt === "string" ? { question: { id, prompt }, offset, next } : undefined;

  const question: Question = { id, prompt: "" };
  if (input !== undefined) question.input = input;
  if (parent === null || isId(parent)) question.parent = parent;
  else if (parent !== undefined) return undefined;
  if (decisions !== undefined) {
    if (!parent || !Array.isArray(decisions) || !decisions.every(isDecision)) return undefined;
    question.decisions = decisions;
  } else if (typeof prompt === "string") question.prompt = prompt;
  else if (input !== undefined) question.prompt = promptOf(input);
  else return undefined;
  return { question, token, offset, next };
}

export function isRecord(value: unknown): value is AnswerRecord {
  const { answer, values, closeReason } = fieldsOf(value);
  return isId(answer) && Array.isArray(values) && CLOSE_REASONS.includes(closeReason);
}

/** The title in a record, or in a message that has nothing else. */
export function titleIn(value: unknown): string | undefined {
  const fields = fieldsOf(value);
  const hasTitle = typeof fields.title === "string" && (isRecord(value) || Object.keys(fields).length === 1);
  return hasTitle ? (fields.title as string) : undefined;
}

export function outcomeOf({ closeReason, finishReason, rejected }: Outcome): Outcome {
  return { closeReason, ...(finishReason && { finishReason }), ...(rejected && { rejected }) };
}
