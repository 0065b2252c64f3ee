// Reads and follows a chat.
import { DELETED, hasCode, requirePositive } from "./error.js";
import { MISSING } from "./feed.js";
import { withHeartbeat } from "./heartbeat.js";
import { StepSeparator } from "./step_separator.js";
import type { Transport } from "./transport.js";
import { type Asked, bucketOf, type Outcome, type Question } from "./chat_layout.js";
import { type ChatCall, ChatLog, despiteDeletion } from "./chat_log.js";
import { type LoadedTurn, loadTurns, type Turn, turnOf } from "./chat_turns.js";
import { followTurn, type Reading } from "./chat_updates.js";
import { type AnswerContent, contentOf, isRetraction } from "./chat_values.js";

export interface ChatReadOptions {
  /** The number of turns. Default: 50. */
  last?: number;
  /** The `offset` of a turn: only earlier ones are returned. */
  before?: string;
  signal?: AbortSignal;
}

export interface ChatFollowOptions extends Omit<ChatReadOptions, "before"> {
  /** The `next` of a turn or an event: only later questions are delivered. It overrides `last`. */
  after?: string | null;
  /** An empty event follows each silence of this length. Default: none. */
  heartbeatMs?: number;
}

/** The last update of an answer has its `closeReason`. */
export interface AnswerUpdate extends AnswerContent, Partial<Outcome> {
  /** That of the question. */
  id: string;
  /** Another attempt has begun, or the model has retracted a step: this update replaces the answer so far. */
  discard: boolean;
  /** The offset after the question. Once the answer has ended, pass it as `after` to resume. */
  next: string;
}

/** It has one field, or none in a heartbeat. Its JSON is the same in the Python package. */
export interface ChatEvent {
  question?: Question;
  answer?: AnswerUpdate;
  /** The chat was deleted: discard its turns and their `next`. Later events belong to a new chat of the same name. */
  deleted?: true;
}

export const LAST_DEFAULT = 50;

export function requireCount(name: string, count: number): void {
  if (!Number.isInteger(count) || count < 0) {
    throw new RangeError(`${name} must be an integer of at least 0, not ${count}`);
  }
}

export interface ChatPage {
  turns: LoadedTurn[];
  hasOlder: boolean;
  /** Where later questions begin, unless the chat does not exist. */
  next?: string;
}

export function loadPage(call: ChatCall, last: number, before?: string): Promise<ChatPage> {
  requireCount("last", last);
  return despiteDeletion(async () => {
    const log = await ChatLog.open(call, last, before);
    // The search for records may read further questions.
    const { next } = log;
    const questions = await log.lastQuestions(last);
    const hasOlder = log.hasOlder || log.questions.length > questions.length;
    return { turns: await loadTurns(log, questions), hasOlder, next };
  });
}

export class ChatReader {
  /** The stream of the conversation. */
  readonly name: string;
  readonly #client: Reading;
  readonly #transport: Transport;

  constructor(client: Reading, transport: Transport, name: string) {
    bucketOf(name);
    this.name = name;
    this.#client = client;
    this.#transport = transport;
  }

  /** The last turns of all branches as they are now, in the order of their questions. A missing chat has none. */
  async read({ last = LAST_DEFAULT, before, signal }: ChatReadOptions = {}): Promise<Turn[]> {
    const { turns } = await loadPage({ transport: this.#transport, chat: this.name, signal }, last, before);
    return turns.map(turnOf);
  }

  /**
   * Yields the last questions and then new ones, each followed by the updates of its answer. `signal` ends it without
   * an error.
   */
  follow(options: ChatFollowOptions = {}): AsyncGenerator<ChatEvent, void> {
    const { heartbeatMs, signal } = options;
    if (heartbeatMs === undefined) return this.#events(options);
    requirePositive({ heartbeatMs });
    return withHeartbeat((ended) => this.#events({ ...options, signal: ended }), {}, heartbeatMs, signal);
  }

  async *#events({ last = LAST_DEFAULT, after, signal }: ChatFollowOptions): AsyncGenerator<ChatEvent, void> {
    const call = { transport: this.#transport, chat: this.name, signal };
    try {
      const page = after ? { turns: [], next: after } : await loadPage(call, last);
      let isDeleted = (yield* this.#eventsOf(call, page.turns)) || (yield* this.#eventsAfter(call, page.next));
      while (isDeleted) {
        yield { deleted: true };
        isDeleted = yield* this.#eventsAfter(call, undefined);
      }
    } catch (error) {
      if (!signal?.aborted) throw error;
    }
  }

  /** Returns whether the chat was deleted. */
  async *#eventsAfter(call: ChatCall, next = MISSING.next): AsyncGenerator<ChatEvent, boolean> {
    const { signal } = call;
    for await (const { type, messages, upToDate } of this.#client.history(this.name, { from: { next }, signal })) {
      if (type === "deleted") return true;
      const log = ChatLog.at(call, next);
      log.append(messages);
      log.isBehind = !upToDate;
      const turns = await loadUnlessDeleted(log, [...log.questions]);
      if (!turns || (yield* this.#eventsOf(call, turns))) return true;
    }
    return false;
  }

  /** Returns whether the chat was deleted. */
  async *#eventsOf(call: ChatCall, turns: LoadedTurn[]): AsyncGenerator<ChatEvent, boolean> {
    for (const turn of turns) {
      if (call.signal?.aborted) return false;
      const { question, next } = turn.asked;
      yield { question };
      let attempt: unknown[] = [];
      let steps = new StepSeparator();
      for await (const update of followTurn(this.#client, call, turn)) {
        if (update === "deleted") return true;
        const { values, outcome } = update;
        if (update.discard) attempt = [];
        // An update cannot remove a part of the text, so it repeats what remains.
        const discard = update.discard || (attempt.length > 0 && values.some(isRetraction));
        for (const value of values) attempt.push(value);
        if (discard) steps = new StepSeparator();
        const content = contentOf(discard ? attempt : values, steps);
        yield { answer: { id: question.id, ...content, discard, ...outcome, next } };
      }
    }
    return false;
  }
}

export function loadUnlessDeleted(log: ChatLog, questions: Asked[]): Promise<LoadedTurn[] | undefined> {
  return loadTurns(log, questions).catch((error: unknown) => {
    if (!hasCode(error, ...DELETED)) throw error;
    return undefined;
  });
}
