// The web server's side of a chat. See chat_worker.ts for the side that answers.
import { HoldfastError } from "./error.js";
import { requireKnown } from "./known_options.js";
import type { Ending } from "./lifecycle.js";
import { list } from "./list.js";
import { LINEARIZABLE } from "./message.js";
import { streamPath } from "./paths.js";
import { reschedule } from "./reschedule.js";
import type { Transport } from "./transport.js";
import { sendAlone } from "./write.js";
import { ask, conflict, decide } from "./chat_asking.js";
import { recordOf } from "./chat_folding.js";
import { answersOf, bucketOf, type Decision, streamsOf } from "./chat_layout.js";
import { type ChatCall, ChatLog, despiteDeletion } from "./chat_log.js";
import { ChatReader } from "./chat_reader.js";
import { canonicalJson } from "./chat_steps.js";
import { stop } from "./chat_stopping.js";
import { titleOf } from "./chat_title.js";
import { loadTurns } from "./chat_turns.js";
import type { Reading } from "./chat_updates.js";
import { appendValue, callOf, deleteStreams, headOf } from "./chat_writes.js";

export interface ChatOptions {
  /** That of `answer()`. Default: the name of the chat's bucket. */
  subscription?: string;
}

interface Abortable {
  signal?: AbortSignal;
}

export interface AskOptions extends Abortable {
  /** The id of the turn that the question follows, or null for none. Default: the last question of the chat. */
  parent?: string | null;
}

export interface DecideOptions extends Abortable {
  /** Any JSON for `generate`, such as the model. */
  input?: unknown;
}

export interface ChatForkOptions extends Abortable {
  /** The id of the last question that the fork gets. Default: that of the chat. */
  at?: string;
}

const TITLE_LENGTH_MAX = 1000;

export class Chat extends ChatReader {
  readonly #transport: Transport;
  readonly #subscription: string;

  constructor(client: Reading, transport: Transport, name: string, { subscription }: ChatOptions) {
    super(client, transport, name);
    this.#transport = transport;
    this.#subscription = subscription ?? bucketOf(name);
  }

  /**
   * Stores a question, and creates the chat if necessary. Its input is a text, or any JSON. A repeated call has no
   * effect, and fails with `question_exists` if its content differs.
   */
  async ask(id: string, input: unknown, options: AskOptions = {}): Promise<void> {
    requireKnown("ask()", options, "parent signal");
    await ask(this.#call(options), id, input, options.parent);
  }

  /**
   * Settles open tool calls of the answer to a question, and so continues that answer in another turn. Resolves with
   * the id of that turn. Only the first call counts: another fails with `already_decided` if its decisions differ.
   */
  async decide(id: string, decisions: Decision[], options: DecideOptions = {}): Promise<string> {
    requireKnown("decide()", options, "input signal");
    const first = await decide(this.#call(options), id, decisions, options.input);
    if (canonicalJson(first.decisions) === canonicalJson(decisions)) return first.id;
    throw conflict("already_decided", `the turn ${first.id} has continued the answer to ${id} with other decisions`);
  }

  /**
   * Ends the answer to a question as `cancelled`, whether it is queued, running or between attempts. An earlier ending
   * stays.
   */
  async stop(id: string, options: Abortable = {}): Promise<Ending> {
    const ending = await stop(this.#call(options), id);
    // The close cannot find a job that has failed before it claimed the response.
    const job = { subscription: this.#subscription, stream: this.name };
    if (ending.closeReason === "cancelled") await reschedule(this.#transport, job, options);
    return ending;
  }

  /** Replaces the title, which is at first the beginning of the first question. */
  async rename(title: string, options: Abortable = {}): Promise<void> {
    if (typeof title !== "string" || !title.trim() || [...title].length > TITLE_LENGTH_MAX) {
      throw new TypeError(`title must be a text of 1 to ${TITLE_LENGTH_MAX} characters`);
    }
    await appendValue(this.#call(options), this.name, { title });
  }

  /** Creates a chat that begins with the turns of this one. An answer that is still open is `abandoned` there. */
  async fork(target: string, options: ChatForkOptions = {}): Promise<void> {
    requireKnown("fork()", options, "at signal");
    bucketOf(target);
    const call = this.#call(options);
    const log = await wholeLogOf(call);
    const last = await (options.at === undefined ? log.questions.at(-1) : log.find(options.at));
    if (!last) {
      const which = options.at === undefined ? "" : ` with the id ${options.at}`;
      throw new HoldfastError("question_not_found", `${this.name} has no question${which}`, { status: 404 });
    }
    // The fork ends at the question, so it lacks the records behind that, and the answers that never get one.
    const isInherited = (message?: { offset: string }) => message !== undefined && message.offset <= last.offset;
    const lacking = log.questions.filter((asked) => isInherited(asked) && !isInherited(log.messageOfRecord(asked)));
    // A later title may tell of later turns.
    const title = await titleOf(options.at === undefined ? log : await ChatLog.open(call, 0, last.next));
    const records = (await loadTurns(log, lacking)).map(({ asked, values, outcome }) =>
      recordOf(asked, { values, outcome: outcome ?? { closeReason: "abandoned" } }, title),
    );
    const headers = {
      "content-type": "application/json",
      "stream-forked-from": streamPath(this.name),
      "stream-fork-offset": last.next,
    };
    const init = { method: "PUT", headers, body: JSON.stringify(records) };
    await this.#transport.request(streamPath(target), { ...callOf(call), init });
  }

  /** Deletes the chat with all its answers, and aborts their models. A chat that does not exist is no error. */
  async delete(options: Abortable = {}): Promise<void> {
    const call = this.#call(options);
    const prefix = answersOf(this.name);
    const send = sendAlone(this.#transport);
    // A repeated request must not delete a successor.
    const incarnation = (await headOf(call, this.name))?.get("stream-incarnation");
    if (incarnation) await deleteStreams(call, send, [this.name], incarnation);
    // A worker looks for the chat after it has created a buffer, so it calls no model for one that this list lacks.
    const answers = new Set<string>();
    for await (const { stream } of list(this.#transport, prefix, options.signal, LINEARIZABLE)) {
      // The others are those of chats below this name.
      if (!stream.includes("/", prefix.length)) answers.add(stream);
    }
    if (answers.size === 0) return;
    // A question precedes its streams, so this finds those that belong to a successor.
    const successor = await despiteDeletion(() => wholeLogOf(call));
    for (const stream of successor.questions.flatMap((asked) => streamsOf(this.name, asked))) answers.delete(stream);
    await deleteStreams(call, send, [...answers]);
  }

  #call({ signal }: Abortable): ChatCall {
    return { transport: this.#transport, chat: this.name, signal };
  }
}

async function wholeLogOf(call: ChatCall): Promise<ChatLog> {
  const log = await ChatLog.open(call, Infinity);
  await log.extendUntil(() => false);
  return log;
}
