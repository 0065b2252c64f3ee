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

export const isId = (id: unknown): boolean => typeof id === "string" && ID.test(id);

/** Any client that may append can store other values in a chat. */
export function isQuestion(value: unknown): value is Question {
  const { id, prompt } = (value ?? {}) as Partial<Question>;
  return isId(id) && typeof prompt === "string";
}

/** The bucket of a chat or a pattern, which is also the default id of its subscription. */
export function bucketOf(name: string): string {
  // A wildcard there would match the answers too.
  const bucket = /^([^/*]+)\/./.exec(name)?.[1];
  if (!bucket) {
    throw new TypeError(`${JSON.stringify(name)} must begin with the name of a bucket and a slash, such as chats/`);
  }
  streamPath(name);
  return bucket;
}

/** Each bucket of chats has its own bucket of answers, so that equal names in two of them share no answer. */
export function answerStreamOf(chat: string, id: string): string {
  if (!isId(id)) {
    throw new TypeError(`the id of a question must be 1 to 128 letters, digits, "-" or "_", not ${JSON.stringify(id)}`);
  }
  const bucket = bucketOf(chat);
  const answers = bucket === "chats" ? "answers" : `${bucket}-answers`;
  return `${answers}${chat.slice(bucket.length)}/${id}`;
}
