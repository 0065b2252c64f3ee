// The application's route for one chat, which the transport of `useChat` calls. docs/internals/chats.md has its
// requests, which the Python package serves too.
//
// Every request can be repeated. The writes are PUT and DELETE, which a browser does not send from another site without
// CORS.
import { hasCode, HoldfastError, requirePositive } from "./error.js";
import { MISSING } from "./feed.js";
import { withHeartbeat } from "./heartbeat.js";
import type { Holdfast } from "./holdfast.js";
import { TRANSPORT } from "./holdfast_reader.js";
import { onAbort, startTimer } from "./waiting.js";
import { ask, decide, InvalidQuestion } from "./chat_asking.js";
import type { ChatOptions } from "./chat.js";
import { type Decision, fieldsOf, type Outcome, partsOfInput, problemOfId, promptOf } from "./chat_layout.js";
import { type ChatCall, ChatLog, despiteDeletion } from "./chat_log.js";
import { LAST_DEFAULT, loadPage, loadUnlessDeleted } from "./chat_reader.js";
import { type LoadedTurn, loadTurns, type StoredTurn, storedTurnOf } from "./chat_turns.js";
import { isUserPart } from "./chat_ui_messages.js";
import { followTurn, type Progress } from "./chat_updates.js";
import { isFinalMark, joinDeltas } from "./chat_values.js";

export interface ServeChatOptions extends ChatOptions {
  /** The number of turns that a page loads at a time. Default: 50. */
  last?: number;
  /** A question with a longer text gets 413. Default: 65,536. */
  maxQuestionBytes?: number;
  /** The same for a whole request, with its files and the results of tools. Default: 8 MiB. */
  maxRequestBytes?: number;
}

export interface RoutePage {
  turns: StoredTurn[];
  /** For the request for older turns, if there may be any. */
  before?: string;
  /** For the request for newer turns. */
  after?: string;
  deleted?: true;
}

/** A heartbeat has no field. */
export interface RouteEvent extends Partial<Outcome> {
  values?: unknown[];
  /** Another attempt has begun. */
  discard?: boolean;
  /** Where the next request continues. It names the attempt, so that request learns of a discard that it has missed. */
  cursor?: string;
}

/** Shorter than the time limit of a serverless function, so that the page can tell that limit from an outage. */
const HEARTBEAT_MS = 5000;
/** Shorter than the page's `timeoutMs`. */
const WAIT_MS = 8000;
/** The URL is the same for all users. `no-transform` prevents compression, which would buffer the events. */
const NOT_CACHED = { "cache-control": "no-store, no-transform" };
const OFFSET = /^(?:-1|\d{1,20}~\d{1,20})$/;
const CURSOR = /^(\d{1,20}~\d{1,20})\.(\d{1,15})$/;
const CHAT_DELETED: RouteEvent = {
  values: [{ type: "error", errorText: "The chat was deleted." }],
  discard: true,
  closeReason: "failed",
};
/** The page gets no message of the client, which names the chat's stream. */
const CONFLICTS: Record<string, string> = {
  question_exists: "The chat has another message with this id.",
  parent_not_found: "The chat was deleted. Start a new one.",
  call_not_open: "The answer does not wait for this decision.",
};

class BadRequest extends Error {
  readonly status: number;

  constructor(message: string, status = 400) {
    super(message);
    this.status = status;
  }
}

/** Serves `loadChat()` and its transport. Derive `name` from the signed-in user: nothing else checks access. */
export async function serveChat(
  holdfast: Holdfast,
  name: string,
  request: Request,
  options: ServeChatOptions = {},
): Promise<Response> {
  const { subscription, last = LAST_DEFAULT, maxQuestionBytes = 65_536, maxRequestBytes = 8 << 20 } = options;
  requirePositive({ last, maxQuestionBytes, maxRequestBytes });
  const chat = holdfast.chat(name, { subscription });
  const { method, signal } = request;
  const parameters = new URL(request.url).searchParams;
  const action = ["answer", "ask", "decide", "stop", "before", "after"].find((action) => parameters.has(action));
  const isWrite = action === "ask" || action === "decide" || action === "stop";
  const allowed = isWrite ? ["PUT"] : ["GET", ...(action ? [] : ["DELETE"])];
  if (!allowed.includes(method)) {
    const allow = allowed.join(", ");
    return new Response(`this request needs the method ${allow}`, { status: 405, headers: { allow } });
  }
  const argument = action && parameters.get(action)!;
  // The writes get no signal, so that they also finish if the page is closed right after a click.
  const call = { transport: holdfast[TRANSPORT], chat: name, signal: method === "GET" ? signal : undefined };
  try {
    if (method === "DELETE") await chat.delete();
    else if (action === undefined) return json(await lastTurns(call, last));
    else if (action === "before") return json(await lastTurns(call, last, requireOffset(argument!)));
    else if (action === "after") return json(await newTurns(holdfast, call, requireOffset(argument!)));
    else if (action === "answer") return answerEvents(holdfast, call, argument!, parameters);
    else if (action === "stop") await chat.stop(argument!);
    else {
      const { input, parent, decisions } = await bodyOf(request, Math.max(maxRequestBytes, maxQuestionBytes));
      if (action === "decide") return json(await decide(call, argument!, decisions as Decision[], input));
      requireInput(input, maxQuestionBytes);
      await ask(call, argument!, input, parent as string | null | undefined);
    }
    return new Response(null, { status: 204 });
  } catch (error) {
    // The page has left, which a framework would log as an error of the route.
    if (call.signal?.aborted) return new Response(null, { status: 499 });
    return rejectionOf(error);
  }
}

/** Throws any other error. The page repeats the request after a 500. */
function rejectionOf(error: unknown): Response {
  if (error instanceof BadRequest) return new Response(error.message, { status: error.status });
  if (error instanceof InvalidQuestion) return new Response(error.message, { status: 400 });
  if (!(error instanceof HoldfastError)) throw error;
  const { status, code } = error;
  if (status === 400 || status === 413) return new Response(`The request was rejected: ${code}.`, { status });
  if (status !== 409 && !hasCode(error, "stream_gone")) throw error;
  return new Response(CONFLICTS[code] ?? "The chat is closed or deleted. Start a new one.", { status: 409 });
}

const json = (value: object) =>
  new Response(JSON.stringify(value), { headers: { ...NOT_CACHED, "content-type": "application/json" } });

function requireOffset(offset: string): string {
  if (!OFFSET.test(offset)) throw new BadRequest("the offset is not one of this route");
  return offset;
}

function requireInput(input: unknown, maxBytes: number): void {
  if (typeof input !== "string" && !partsOfInput(input)?.every(isUserPart)) {
    throw new BadRequest("a question is a text, or has parts with text, files and data");
  }
  if (new TextEncoder().encode(promptOf(input)).length > maxBytes) {
    throw new BadRequest(`the question is longer than ${maxBytes} bytes`, 413);
  }
}

/** The page gets an open answer from its beginning when it resumes. */
function routeTurnOf(turn: LoadedTurn): StoredTurn {
  const values = turn.outcome ? turn.values.filter((value) => !isFinalMark(value)) : [];
  return storedTurnOf({ ...turn, values: joinDeltas(values) });
}

async function lastTurns(call: ChatCall, last: number, before?: string): Promise<RoutePage> {
  const { turns, hasOlder, next = MISSING.next } = await loadPage(call, last, before);
  return { turns: turns.map(routeTurnOf), before: hasOlder ? turns[0]?.asked.offset : undefined, after: next };
}

/** Waits for questions after the offset, or for the deletion of the chat. */
async function newTurns(holdfast: Holdfast, call: ChatCall, offset: string): Promise<RoutePage> {
  const ended = new AbortController();
  const unlink = onAbort(call.signal, () => ended.abort());
  const limit = startTimer(() => ended.abort(), WAIT_MS);
  const deleted: RoutePage = { turns: [], after: MISSING.next, deleted: true };
  try {
    const log = ChatLog.at(call, offset);
    for await (const { type, messages } of holdfast.history(call.chat, {
      from: { next: offset },
      signal: ended.signal,
    })) {
      if (type === "deleted") return deleted;
      log.append(messages);
      if (log.questions.length > 0) break;
    }
    const after = log.next;
    const turns = await loadUnlessDeleted(log, [...log.questions]);
    return turns ? { turns: turns.map(routeTurnOf), after } : deleted;
  } finally {
    unlink();
    clearTimeout(limit);
  }
}

function answerEvents(holdfast: Holdfast, call: ChatCall, id: string, parameters: URLSearchParams): Response {
  const problem = problemOfId(call.chat, id);
  if (problem) throw new BadRequest(problem);
  const cursor = parameters.get("cursor");
  const [, offset, size] = CURSOR.exec(cursor ?? "") ?? [];
  if (cursor && !offset) throw new BadRequest("the cursor is not one of this route");
  const progress = offset ? { offset, size: Number(size) } : undefined;
  const open = (signal: AbortSignal) => updatesOf(holdfast, { ...call, signal }, id, progress);
  return eventStream(open, parameters.has("poll"), call.signal);
}

async function* updatesOf(
  holdfast: Holdfast,
  call: ChatCall,
  id: string,
  from: Progress | undefined,
): AsyncGenerator<RouteEvent, void> {
  const found = await despiteDeletion(async (): Promise<LoadedTurn | RouteEvent> => {
    const log = await ChatLog.open(call, 1);
    const asked = await log.find(id);
    if (asked) return (await loadTurns(log, [asked]))[0]!;
    return log.isTrimmed ? { values: [], discard: true, closeReason: "failed" } : CHAT_DELETED;
  }).catch((error: unknown) => {
    if (!call.signal?.aborted) throw error;
  });
  if (!found) return;
  if (!("asked" in found)) return yield found;
  for await (const update of followTurn(holdfast, call, found, from)) {
    if (update === "deleted") return yield CHAT_DELETED;
    const { values, discard, outcome, progress } = update;
    yield {
      values: joinDeltas(values),
      discard,
      ...outcome,
      cursor: progress && `${progress.offset}.${progress.size}`,
    };
  }
}

/** A poll ends after one event, so that a host that buffers responses passes it on. */
function eventStream(
  open: (signal: AbortSignal) => AsyncGenerator<RouteEvent, void>,
  isPoll: boolean,
  signal: AbortSignal | undefined,
): Response {
  // Some frameworks report a disconnect by the request's signal, and others by cancelling the body.
  const disconnected = new AbortController();
  onAbort(signal, () => disconnected.abort());
  const events = withHeartbeat(open, {}, HEARTBEAT_MS, disconnected.signal);
  const encode = (event: RouteEvent) => new TextEncoder().encode(`data: ${JSON.stringify(event)}\n\n`);
  const body = new ReadableStream<Uint8Array>({
    start(controller) {
      // The page takes the absence of this heartbeat for buffering.
      if (!isPoll) controller.enqueue(encode({}));
    },
    async pull(controller) {
      const { done, value } = await events.next();
      if (!done) controller.enqueue(encode(value));
      if (isPoll) await events.return();
      if (done || isPoll) controller.close();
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

/** Fails as soon as the body exceeds the limit. */
async function bodyOf({ body }: Request, maxBytes: number): Promise<Record<string, unknown>> {
  const reader = body?.getReader();
  const decoder = new TextDecoder();
  let text = "";
  for (let bytes = 0; ;) {
    const { value } = (await reader?.read()) ?? {};
    if (!value) break;
    bytes += value.length;
    if (bytes > maxBytes) {
      // A cancellation could close the connection before the response is sent.
      reader?.releaseLock();
      throw new BadRequest(`the request is larger than ${maxBytes} bytes`, 413);
    }
    text += decoder.decode(value, { stream: true });
  }
  try {
    return fieldsOf(JSON.parse(text));
  } catch {
    throw new BadRequest("the body is not JSON; reload the page");
  }
}
