// A contiguous part of one incarnation of a chat's stream, which grows at both ends on demand.
import { DELETED, hasCode } from "./error.js";
import { AS_MESSAGES, bytesBetween, incarnationOf, isBeginning, LINEARIZABLE, type Message } from "./message.js";
import { query, streamPath } from "./paths.js";
import type { Transport } from "./transport.js";
import { type AnswerRecord, type Asked, askedIn, isRecord, titleIn } from "./chat_layout.js";

/** What the calls of one operation on a chat share. */
export interface ChatCall {
  transport: Transport;
  chat: string;
  signal?: AbortSignal;
}

/** A turn has two messages. The rest is for titles, and for records that follow later questions. */
const SLACK = 4;
const PAGE_MAX = 1024;

const keyOf = (id: string, token: string | undefined) => `${id}.${token ?? ""}`;

/** Once it is open, its reads fail with an error of `DELETED` if its incarnation is gone. */
export class ChatLog {
  readonly call: ChatCall;
  /** In the order of the stream. */
  questions: Asked[] = [];
  /** The end of this part. It is absent if the chat does not exist. */
  next: string | undefined;
  /** The last read has ended before the tail. */
  isBehind = false;
  /** The headers of the last read. */
  headers = new Headers();
  /** The last one that this part has stored. */
  title: string | undefined;
  /** The start of this part, unless nothing precedes it. */
  #start: string | undefined;
  /** What precedes this offset was trimmed by the time of the last read. */
  #earliest = "0~";
  #pageSize = 16;
  readonly #records = new Map<string, Message<AnswerRecord>>();

  private constructor(call: ChatCall) {
    this.call = call;
  }

  /** Reads about this many turns, up to the tail or to `before`. */
  static async open(call: ChatCall, turns: number, before?: string): Promise<ChatLog> {
    const log = new ChatLog(call);
    try {
      const messages = await log.#read({ tail: Math.min(turns === 0 ? 1 : 2 * turns + SLACK, PAGE_MAX), before });
      log.next = log.headers.get("stream-next-offset")!;
      log.isBehind = before !== undefined;
      log.#prepend(messages);
    } catch (error) {
      // A page before trimmed data is empty.
      if (!hasCode(error, "offset_trimmed", ...DELETED)) throw error;
    }
    return log;
  }

  /** An empty part at this offset, which grows only towards the tail. */
  static at(call: ChatCall, offset: string): ChatLog {
    const log = new ChatLog(call);
    log.next = offset;
    log.isBehind = true;
    return log;
  }

  get hasOlder(): boolean {
    return this.#start !== undefined;
  }

  /** Whether the chat has lost its beginning. */
  get isTrimmed(): boolean {
    return !isBeginning(this.#earliest);
  }

  /** Whether the question is of this incarnation. */
  owns({ next }: Asked): boolean {
    return this.next !== undefined && incarnationOf(this.next) === incarnationOf(next);
  }

  /** Whether the question was trimmed by the time of the last read. */
  hasLost({ next }: Asked): boolean {
    return bytesBetween(next, this.#earliest) >= 0;
  }

  recordOf(asked: Asked): AnswerRecord | undefined {
    return this.messageOfRecord(asked)?.value;
  }

  messageOfRecord({ question, token }: Asked): Message<AnswerRecord> | undefined {
    return this.#records.get(keyOf(question.id, token));
  }

  /** Adds the messages at `next`. */
  append(messages: Message[]): void {
    for (const message of messages) {
      const { value } = message;
      const asked = askedIn(this.call.chat, message);
      if (asked) this.questions.push(asked);
      const isFirst = isRecord(value) && !this.#records.has(keyOf(value.answer, value.token));
      if (isFirst) this.#records.set(keyOf(value.answer, value.token), { ...message, value });
      this.title = titleIn(value) ?? this.title;
      this.next = message.next;
    }
  }

  /** Reads the page after this part. */
  async readNewer(): Promise<void> {
    try {
      this.append(await this.#read({ offset: this.next }));
      this.isBehind = !this.headers.has("stream-up-to-date");
    } catch (error) {
      if (!hasCode(error, "offset_trimmed")) throw error;
      this.next = error.headers["stream-earliest-offset"]!;
      this.#earliest = this.next;
      this.isBehind = true;
    }
  }

  /** Reads up to the tail as it is now. */
  async refresh(): Promise<void> {
    do await this.readNewer();
    while (this.isBehind);
  }

  /** Reads up to the tail, unless this incarnation is gone. */
  async exists(): Promise<boolean> {
    try {
      await this.refresh();
      return true;
    } catch (error) {
      if (!hasCode(error, ...DELETED)) throw error;
      return false;
    }
  }

  /** Reads older pages until the condition holds, or there is none. */
  async extendUntil(holds: () => unknown): Promise<void> {
    while (!holds() && this.#start !== undefined) {
      try {
        this.#prepend(await this.#read({ tail: this.#pageSize, before: this.#start }));
        this.#pageSize = Math.min(2 * this.#pageSize, PAGE_MAX);
      } catch (error) {
        if (!hasCode(error, "offset_trimmed")) throw error;
        this.#start = undefined;
      }
    }
  }

  async findLast(matches: (asked: Asked) => boolean): Promise<Asked | undefined> {
    const find = () => this.questions.findLast(matches);
    await this.extendUntil(find);
    return find();
  }

  find(id: string): Promise<Asked | undefined> {
    return this.findLast(({ question }) => question.id === id);
  }

  async lastQuestions(count: number): Promise<Asked[]> {
    await this.extendUntil(() => this.questions.length >= count);
    return this.questions.slice(Math.max(0, this.questions.length - count));
  }

  /** Adds the page of the last read. */
  #prepend(messages: Message[]): void {
    const older = new ChatLog(this.call);
    older.append(messages);
    this.questions = [...older.questions, ...this.questions];
    for (const [key, record] of older.#records) this.#records.set(key, record);
    this.title ??= older.title;
    const start = this.headers.get("stream-offset")!;
    const isFirst = isBeginning(start) || start === this.#earliest;
    this.#start = isFirst ? undefined : start;
  }

  async #read(range: { tail?: number; before?: string; offset?: string }): Promise<Message[]> {
    const { transport, chat, signal } = this.call;
    const path = streamPath(chat) + query({ ...range, ...AS_MESSAGES, ...LINEARIZABLE });
    const response = await transport.request(path, { persistent: true, retryMs: transport.retryMs, signal });
    this.headers = response.headers;
    this.#earliest = this.headers.get("stream-earliest-offset") ?? this.#earliest;
    return (await response.json()) as Message[];
  }
}

/** Each restart needs another deletion during the operation. */
const RESTARTS_MAX = 3;

/** Runs an operation that opens a log, and starts it again if the chat is deleted meanwhile. */
export async function despiteDeletion<T>(operation: () => Promise<T>): Promise<T> {
  for (let restarts = 0; ; restarts++) {
    try {
      return await operation();
    } catch (error) {
      if (restarts === RESTARTS_MAX || !hasCode(error, "stream_recreated", ...DELETED)) throw error;
    }
  }
}
