// The application's route for one chat, which the transport of `useChat` calls through chat_route_client.ts.
//
//     GET                           the last turns, as JSON
//     GET ?answer=ID&offset=OFFSET  the updates of an answer, as server-sent events
//     PUT ?ask=ID                   stores the body as a question
//     PUT ?stop=ID                  stops its answer
//
// With `stored` or an offset, a request for an answer says that its question has been stored. Nothing else tells a
// deleted chat from one whose question has yet to arrive.
//
// Every request can be repeated. The writes are PUT, which a browser does not send from another site without CORS.
import { Chat, type ChatOptions } from "./chat.js";
import { joinDeltas } from "./chat_chunks.js";
import { isQuestion, problemOfId, type Question } from "./chat_layout.js";
import { awaitDeletion, followAnswer, untilDeleted } from "./chat_updates.js";
import { DELETED, hasCode, requirePositive } from "./error.js";
import { withHeartbeat } from "./heartbeat.js";
import type { Holdfast } from "./holdfast.js";
import { type CloseReason, isBeginning, type Message } from "./message.js";
import { onAbort } from "./waiting.js";

export interface ServeChatOptions extends ChatOptions {
  /** The number of turns that a page loads. Default: 50. */
  last?: number;
  /** A longer question gets 413. Default: 65,536. */
  maxQuestionBytes?: number;
}

/** What is stored of an answer, or a piece of that. */
export interface AnswerValues {
  values: unknown[];
  closeReason?: CloseReason;
}

export type RouteTurn = Question & AnswerValues;

/** A heartbeat has no field. */
export interface RouteEvent extends Partial<AnswerValues> {
  /** Another attempt has begun. */
  discard?: boolean;
  /** Where the next request continues. It names the attempt, so that request learns of a discard that it has missed. */
  offset?: string;
}

interface WantedQuestion {
  id: string;
  isStored: boolean;
}

/** Shorter than the time limit of a serverless function, so that the page can tell that limit from an outage. */
const HEARTBEAT_MS = 5000;
/** The URL is the same for all users. `no-transform` prevents compression, which would buffer the events. */
const NOT_CACHED = { "cache-control": "no-store, no-transform" };
/** A page usually follows one of the last questions of its chat. */
const RECENT_QUESTIONS = 10;
const CHAT_DELETED: RouteEvent = {
  values: [{ type: "error", errorText: "The chat was deleted." }],
  discard: true,
  closeReason: "failed",
};

/** Serves `loadChat()` and its transport. Derive `name` from the signed-in user: nothing else checks access. */
export async function serveChat(
  holdfast: Holdfast,
  name: string,
  request: Request,
  options: ServeChatOptions = {},
): Promise<Response> {
  const { subscription, last, maxQuestionBytes = 65_536 } = options;
  requirePositive({ maxQuestionBytes });
  const chat = holdfast.chat(name, { subscription });
  const { method, signal } = request;
  const parameters = new URL(request.url).searchParams;
  const action = ["answer", "ask", "stop"].find((action) => parameters.has(action));
  const allow = action === "ask" || action === "stop" ? "PUT" : "GET";
  if (method !== allow) {
    return new Response(`this request needs the method ${allow}`, { status: 405, headers: { allow } });
  }
  if (!action) return turnsOf(chat, last, signal);

  const id = parameters.get(action)!;
  const problem = problemOfId(name, id);
  if (problem) return new Response(problem, { status: 400 });
  if (action === "answer") {
    const offset = parameters.get("offset");
    const isStored = parameters.has("stored") || parameters.has("offset");
    return eventStream((ended) => updatesOf(holdfast, chat, { id, isStored }, offset, ended), signal);
  }
  // The writes get no signal, so that they also finish if the page is closed right after a click.
  if (action === "stop") {
    await chat.stop(id);
  } else {
    const prompt = await textOfBody(request, maxQuestionBytes);
    if (prompt === undefined) {
      return new Response(`the question is longer than ${maxQuestionBytes} bytes`, { status: 413 });
    }
    try {
      await chat.ask(id, prompt);
    } catch (error) {
      // The page would repeat the request after a 500. The errors of the official client have a status too.
      if ((error as { status?: number }).status !== 409) throw error;
      return new Response("The chat is closed or deleted. Start a new one.", { status: 409 });
    }
  }
  return new Response(null, { status: 204 });
}

async function turnsOf(chat: Chat, last: number | undefined, signal: AbortSignal): Promise<Response> {
  const turns = await Chat.load(chat, { last, signal });
  const body = turns.map(({ turn: { id, prompt, closeReason }, values }): RouteTurn => {
    // The page gets an open answer from its beginning when it resumes.
    return { id, prompt, values: closeReason ? joinDeltas(values) : [], closeReason };
  });
  return new Response(JSON.stringify(body), { headers: { ...NOT_CACHED, "content-type": "application/json" } });
}

async function* updatesOf(
  holdfast: Holdfast,
  chat: Chat,
  question: WantedQuestion,
  offset: string | null,
  signal: AbortSignal,
): AsyncGenerator<RouteEvent, void> {
  const { id } = question;
  let next: string | undefined;
  async function watch(ended: AbortSignal): Promise<boolean> {
    next = await offsetAfter(holdfast, chat.name, question, ended);
    if (next === undefined) return !ended.aborted;
    return awaitDeletion(holdfast, chat.name, next, ended);
  }
  const isSkipped = async (ended: AbortSignal) => next !== undefined && Chat.wasSkipped(chat, id, next, ended);
  async function* updates(ended: AbortSignal): AsyncGenerator<RouteEvent, void> {
    for await (const update of followAnswer(holdfast, chat.answerStream(id), offset, isSkipped, ended)) {
      yield { ...update, values: joinDeltas(update.values) };
    }
  }
  if (yield* untilDeleted(watch, updates, signal)) yield CHAT_DELETED;
}

/**
 * The offset after a question, for which it waits unless that is stored. If the question may have been trimmed, it is
 * the end of the trimmed data. Returns nothing if the chat was deleted, or after an abort.
 */
async function offsetAfter(
  holdfast: Holdfast,
  chat: string,
  { id, isStored }: WantedQuestion,
  signal: AbortSignal,
): Promise<string | undefined> {
  const isWanted = ({ value }: Message) => isQuestion(chat, value) && value.id === id;
  const recent = await holdfast.read(chat, { last: RECENT_QUESTIONS, signal }).catch((error: unknown) => {
    if (!hasCode(error, ...DELETED)) throw error;
    return [];
  });
  const found = recent.find(isWanted);
  if (found) return found.next;

  const ended = new AbortController();
  const unlink = onAbort(signal, () => ended.abort());
  const history = holdfast.history(chat, { signal: ended.signal, onMissing: () => isStored && ended.abort() });
  try {
    let earliest: string | undefined;
    for await (const { type, messages, upToDate, closed } of history) {
      if (type === "deleted") break;
      const question = messages.find(isWanted);
      if (question) return question.next;
      if (!earliest || type === "trimmed") earliest = messages[0]?.offset ?? history.position!.next;
      if (!upToDate && !closed) continue;
      if (!isBeginning(earliest)) return earliest;
      // The chat has lost nothing, so it is a successor of the one that had the question.
      if (isStored) break;
    }
    return undefined;
  } finally {
    unlink();
  }
}

function eventStream(open: (signal: AbortSignal) => AsyncGenerator<RouteEvent, void>, signal: AbortSignal): Response {
  // Some frameworks report a disconnect by the request's signal, and others by cancelling the body.
  const disconnected = new AbortController();
  onAbort(signal, () => disconnected.abort());
  const events = withHeartbeat(open, {}, HEARTBEAT_MS, disconnected.signal);
  const encoder = new TextEncoder();
  const body = new ReadableStream<Uint8Array>({
    async pull(controller) {
      const { done, value } = await events.next();
      if (done) controller.close();
      else controller.enqueue(encoder.encode(`data: ${JSON.stringify(value)}\n\n`));
    },
    async cancel() {
      disconnected.abort();
      await events.return();
    },
  });
  return new Response(body, {
    headers: { ...NOT_CACHED, "content-type": "text/event-stream", "x-accel-buffering": "no" },
  });
}

/** Returns nothing as soon as the body exceeds the limit. */
async function textOfBody({ body }: Request, maxBytes: number): Promise<string | undefined> {
  if (!body) return "";
  const reader = body.getReader();
  const decoder = new TextDecoder();
  let text = "";
  for (let bytes = 0; bytes <= maxBytes;) {
    const { done, value } = await reader.read();
    if (done) return text + decoder.decode();
    bytes += value.length;
    text += decoder.decode(value, { stream: true });
  }
  // A cancellation could close the connection before the response is sent.
  reader.releaseLock();
  return undefined;
}
