// Reads a chat as docs/internals/chats.md describes it, without a package.

/** The bucket of the programs is not `chats`. */
const answersOf = (chat) => `${chat.replace("/", "-answers/")}/`;

export const isRetraction = (value) => value.type === "reset-step";

/** The scripted models retract only within their first step. */
export const withoutRetracted = (values) => values.slice(values.findLastIndex(isRetraction) + 1);

export const textOf = (values) => withoutRetracted(values).filter((value) => typeof value === "string").join("");

const isEarlier = ({ toolCallId = "" }) => /-earlier-\d+$/.test(toolCallId);

/** Separates the values of a record's last attempt from the tools of discarded ones, which may have their own step. */
export function splitAttempts(values) {
  const start = values.findIndex(isEarlier);
  if (start < 0) return { last: values, earlier: [] };
  const hasStep = values[start - 1]?.type === "start-step" && values.at(-1).type === "start-step";
  if (hasStep) return { last: values.slice(0, start - 1), earlier: values.slice(start, -1) };
  return { last: values.slice(0, start), earlier: values.slice(start) };
}

/** The questions in the messages of a chat, each with its first record. */
export function turnsIn(messages) {
  return messages.filter((message) => "id" in message).map((question) => {
    const record = messages.find(({ answer, token }) => answer === question.id && token === question.token);
    return { ...question, prompt: question.prompt ?? question.input?.text ?? "", record };
  });
}

/** The turns that a question follows, and that question. */
export function branchOf(turns, id) {
  const index = turns.findIndex((turn) => turn.id === id);
  if (index < 0) return [];
  const { parent = turns[index - 1]?.id } = turns[index];
  return [...branchOf(turns.slice(0, index), parent), turns[index]];
}

/** A chat that does not exist has none. */
export async function readMessages(cluster, chat) {
  const { ok, text } = await cluster.request("GET", `${chat}?offset=-1`);
  return ok ? JSON.parse(text) : [];
}

/** The streams that serve the questions of a chat. */
export async function readScratch(cluster, chat) {
  const [bucket, ...rest] = answersOf(chat).split("/");
  const { ok, text } = await cluster.request("GET", `/${bucket}/streams?prefix=${rest.join("/")}`);
  if (!ok && !text.includes("bucket_not_found")) throw new Error(`the listing of ${answersOf(chat)}: ${text}`);
  const streams = [];
  for (const { stream_id: path } of ok ? JSON.parse(text).streams : []) {
    const { ok: exists, headers } = await cluster.request("HEAD", `${bucket}/${path}`);
    if (!exists) continue;
    streams.push({
      name: path.split("/").at(-1),
      incarnation: headers.get("stream-incarnation"),
      isClosed: headers.has("stream-closed"),
      hasTtl: headers.has("stream-ttl"),
    });
  }
  return streams;
}
