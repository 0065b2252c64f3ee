// The web server's side of a chat: it asks, stops and reads. See chat_worker.ts for the side that answers.
import type { CancelOptions } from "./cancel.js";
import { answerStreamOf, bucketOf, type Question, substituteOf } from "./chat_layout.js";
import { wasSkipped } from "./chat_losses.js";
import { type AnswerContent, contentOf, isRetraction, type LoadedTurn, loadTurns, type Turn } from "./chat_turns.js";
import { awaitDeletion, followAnswer, untilDeleted } from "./chat_updates.js";
import { hasCode, requirePositive } from "./error.js";
import { MISSING } from "./feed.js";
import { withHeartbeat } from "./heartbeat.js";
import type { History, HistoryOptions } from "./history.js";
import { type Ending, Lifecycle } from "./lifecycle.js";
import type { CloseReason } from "./message.js";
import { read } from "./read.js";
import { reschedule } from "./reschedule.js";
import type { Stream } from "./stream.js";
import type { Transport } from "./transport.js";
import { sendAlone } from "./write.js";

export interface ChatOptions {
  /** That of `answer()`. Default: the name of the chat's bucket. */
  subscription?: string;
}

export interface ChatReadOptions {
  /** The number of turns. Default: 50. */
  last?: number;
  signal?: AbortSignal;
}

export interface ChatFollowOptions extends ChatReadOptions {
  /** The `next` of a turn or an event: only later questions are delivered. It overrides `last`. */
  after?: string | null;
  /** An empty event follows each silence of this length. Default: none. */
  heartbeatMs?: number;
}

export interface AnswerUpdate extends AnswerContent {
  /** That of the question. */
  id: string;
  /** Another attempt has begun, or the model has retracted a step: this update replaces the answer so far. */
  discard: boolean;
  /** Present in the last update of an answer. */
  closeReason?: CloseReason;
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

/** The calls of the client on which a chat is built. */
interface Client {
  stream(stream: string): Stream;
  cancel(stream: string, options: CancelOptions): Promise<Ending>;
  history(stream: string, options: HistoryOptions): History;
}

const LAST_DEFAULT = 50;

export class Chat {
  /** The stream of the questions. */
  readonly name: string;
  readonly #client: Client;
  readonly #transport: Transport;
  readonly #subscription: string;

  constructor(client: Client, transport: Transport, name: string, { subscription }: ChatOptions) {
    const bucket = bucketOf(name);
    this.name = name;
    this.#client = client;
    this.#transport = transport;
    this.#subscription = subscription ?? bucket;
  }

  /** The name of the response that answers a question. */
  answerStream(id: string): string {
    return answerStreamOf(this.name, id);
  }

  /**
   * Stores a question, and creates the chat if necessary. Of several calls with one id, only the first has an effect.
   */
  async ask(id: string, prompt: string, { signal }: { signal?: AbortSignal } = {}): Promise<void> {
    // Rejects an id that could get no answer.
    this.answerStream(id);
    if (typeof prompt !== "string") throw new TypeError(`prompt must be a string, not ${typeof prompt}`);
    const { retryMs, session } = this.#transport;
    const questions = new Lifecycle(sendAlone(this.#transport), this.name);
    await questions.create("application/json", {}, { retryMs, session, signal }).catch((error: unknown) => {
      // The application may have created it with options of its own.
      if (!hasCode(error, "stream_exists")) throw error;
    });
    await this.#client.stream(this.name).append(JSON.stringify({ id, prompt }), { key: id, signal });
  }

  /**
   * Ends the answer to a question as `cancelled`, whether it is queued, running or between attempts. An earlier ending
   * stays.
   */
  async stop(id: string, { signal }: { signal?: AbortSignal } = {}): Promise<Ending> {
    const answer = this.answerStream(id);
    const ending = await this.#client.cancel(answer, { create: true, signal }).catch((error: unknown) => {
      if (!hasCode(error, "stream_gone")) throw error;
      return this.#client.cancel(substituteOf(answer), { create: true, signal });
    });
    // `cancel()` cannot find a job that has failed before it claimed the response.
    const job = { subscription: this.#subscription, stream: this.name };
    if (ending.closeReason === "cancelled") await reschedule(this.#transport, job, { signal });
    return ending;
  }

  /** The last turns as they are now. A chat that does not exist has none. */
  async read(options: ChatReadOptions = {}): Promise<Turn[]> {
    const loaded = await Chat.load(this, options);
    return loaded.map(({ turn }) => turn);
  }

  /** `read()` with the stored values. It is static because the package exports only the type of an instance. */
  static async load(chat: Chat, { last = LAST_DEFAULT, signal }: ChatReadOptions): Promise<LoadedTurn[]> {
    const messages = await read(chat.#transport, chat.name, { last, signal }).catch((error: unknown) => {
      if (!hasCode(error, "stream_not_found", "stream_gone")) throw error;
      return [];
    });
    const turns: LoadedTurn[] = [];
    for await (const loaded of loadTurns(chat.#transport, chat.name, messages, signal)) turns.push(loaded);
    return turns;
  }

  /** For readers of the answer to the question before `next`. It is static for the same reason. */
  static wasSkipped(chat: Chat, id: string, next: string, signal: AbortSignal): Promise<boolean> {
    return wasSkipped(chat.#transport, chat.name, next, chat.answerStream(id), signal);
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
    try {
      let from = positionAt(after);
      while (yield* this.#eventsOfIncarnation({ last, from, signal })) {
        yield { deleted: true };
        from = MISSING;
      }
    } catch (error) {
      if (!signal?.aborted) throw error;
    }
  }

  /** Returns whether the chat was deleted. */
  async *#eventsOfIncarnation(options: HistoryOptions): AsyncGenerator<ChatEvent, boolean> {
    const { signal } = options;
    for await (const { type, messages } of this.#client.history(this.name, options)) {
      if (type === "deleted") return true;
      for await (const loaded of loadTurns(this.#transport, this.name, messages, signal)) {
        if (signal?.aborted) return false;
        const { prompt, ...answer } = loaded.turn;
        yield { question: { id: answer.id, prompt } };
        if (loaded.offset || answer.closeReason) yield { answer: { ...answer, discard: false } };
        if (answer.closeReason) continue;
        const watch = (ended: AbortSignal) => awaitDeletion(this.#client, this.name, answer.next, ended);
        if (yield* untilDeleted(watch, (ended) => this.#updatesOf(loaded, ended), signal)) return true;
      }
    }
    return false;
  }

  async *#updatesOf({ turn, values, offset }: LoadedTurn, signal: AbortSignal): AsyncGenerator<ChatEvent, void> {
    const { id, next } = turn;
    let attempt = values;
    const isSkipped = (ended: AbortSignal) => Chat.wasSkipped(this, id, next, ended);
    for await (const update of followAnswer(this.#client, this.answerStream(id), offset, isSkipped, signal)) {
      const { values: added, closeReason } = update;
      if (update.discard) attempt = [];
      for (const value of added) attempt.push(value);
      // An update cannot remove a part of the text, so it repeats what remains.
      const discard = update.discard || added.some(isRetraction);
      const content = contentOf(discard ? attempt : added);
      if (added.length > 0 || discard || closeReason) {
        yield { answer: { id, ...content, discard, closeReason, next } };
      }
    }
  }
}

function positionAt(offset: string | null | undefined): HistoryOptions["from"] {
  return offset ? { next: offset } : undefined;
}
