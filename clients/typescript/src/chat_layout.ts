// Where a chat keeps its questions and answers, and which subscription serves it. The Python package has the same
// layout.
import { streamPath } from "./paths.js";

/** A message of a chat's stream. */
export interface Question {
  id: string;
  prompt: string;
}

/** An id is one segment of a name, so it cannot reach the answers of another chat. */
const ID = /^[\w-]{1,128}$/;

/** An id has no dot, so no answer has such a name. */
const SUBSTITUTE_SUFFIX = ".ending";

/** The server's limit, which the name of the substitute must meet too. */
const NAME_BYTES_MAX = 1024 - SUBSTITUTE_SUFFIX.length;

/** Why a question with this id could get no answer in this chat, or nothing if it can. */
export function problemOfId(chat: string, id: unknown): string | undefined {
  if (typeof id !== "string" || !ID.test(id)) {
    return `the id of a question must be 1 to 128 letters, digits, "-" or "_", not ${JSON.stringify(id)}`;
  }
  if (new TextEncoder().encode(answersOf(chat) + id).length > NAME_BYTES_MAX) {
    return `the name of the answer would exceed ${NAME_BYTES_MAX} bytes; shorten the name of the chat or the id`;
  }
  return undefined;
}

/** Any client that may append can store other values in a chat. */
export function isQuestion(chat: string, value: unknown): value is Question {
  const { id, prompt } = (value ?? {}) as Partial<Question>;
  return typeof prompt === "string" && !problemOfId(chat, id);
}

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

export function answerStreamOf(chat: string, id: string): string {
  const problem = problemOfId(chat, id);
  if (problem) throw new TypeError(problem);
  return answersOf(chat) + id;
}

/** The empty stream that holds the ending of an answer whose own name is unusable. It overrides the answer. */
export const substituteOf = (answer: string): string => answer + SUBSTITUTE_SUFFIX;

/** Each bucket of chats has its own bucket of answers, so that equal names in two of them share no answer. */
function answersOf(chat: string): string {
  const bucket = bucketOf(chat);
  const answers = bucket === "chats" ? "answers" : `${bucket}-answers`;
  return `${answers}${chat.slice(bucket.length)}/`;
}
