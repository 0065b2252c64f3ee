// A `ChatTransport` for version 7 of the AI SDK. It runs in the page, and calls only the application's route.
//
// `useChat` calls its own `stop()` when its component unmounts, so the SDK's abort signal cannot mean that the user
// wants no answer. It only ends the reading, and the transport has a `stop()` of its own.
import { answerIdOf, MessageChunks } from "./chat_chunks.js";
import { isId } from "./chat_layout.js";
import { exchangesOf } from "./chat_tool_calls.js";
import type { UiMessage } from "./chat_ui_messages.js";
import type { Chunk } from "./chat_values.js";
import { randomId } from "./random_id.js";
import { abortable, Condition, onAbort, sleep } from "./waiting.js";
import { answerChunks, isEnd, loadAnswer, resumedChunks } from "./page_answers.js";
import { contentOf, decisionsIn, replayed } from "./page_questions.js";
import { Rejection, type RouteCall, type RouteClient } from "./page_route_client.js";
import type { PageTurn, Tree } from "./page_tree.js";
import { type Activity, type ConnectedPage, watch } from "./page_watch.js";

interface RequestOptions {
  abortSignal?: AbortSignal;
  headers?: HeadersInit;
  body?: unknown;
}

interface SendOptions extends RequestOptions {
  trigger: string;
  messageId?: string;
  messages: readonly { id: string; role: string; parts: readonly { type: string }[] }[];
}

/** After a stream has ended, the SDK finishes its message, and may send the next one by itself. */
const SETTLE_MS = 50;

/** The public members are closures, because private fields are not accessible through a proxy, such as one of Vue. */
export class HoldfastChatTransport<SdkChunk, Message = unknown> {
  /** Tells the SDK to clear what it has of an answer that is resumed. */
  readonly resumeStreamIsReplay = true;
  readonly #route: RouteClient;
  readonly #tree: Tree;
  readonly #changed = new Condition();
  readonly #streams = new Set<object>();
  /** Those of the last request, which may have the application's credentials. */
  #headers: HeadersInit | undefined;
  /** The turn of a decision is unknown until the route has responded. */
  #deciding: Promise<unknown> | undefined;
  /** Ends the writes. They outlast their stream, so that a question survives an unmount right after its click. */
  #deletion = new AbortController();
  #loadingOlder: Promise<unknown> = Promise.resolve();

  constructor(route: RouteClient, tree: Tree) {
    this.#route = route;
    this.#tree = tree;
  }

  /** Ends the open answers of this page as `cancelled`, and aborts the model. Their streams deliver that ending. */
  readonly stop = async (): Promise<void> => {
    await this.#deciding?.catch(() => {});
    await this.#stop(this.#tree.branch());
  };

  /** Deletes the chat. */
  readonly delete = async (): Promise<void> => {
    this.#deletion.abort();
    this.#deletion = new AbortController();
    await this.#route.delete({ headers: this.#headers });
    this.#tree.clear();
  };

  /** Whether `loadOlder()` may return messages. */
  readonly hasOlder = (): boolean => this.#tree.hasOlder;

  /** The messages that precede those of the page. Put them in front. */
  readonly loadOlder = (): Promise<Message[]> => {
    // In turn, so that two calls do not return the same messages.
    const older = this.#loadingOlder.then(() => this.#tree.loadOlderMessages(this.#route));
    this.#loadingOlder = older.catch(() => {});
    return older as Promise<Message[]>;
  };

  /** Shows the turns of other windows, and the deletion of the chat. Returns a function that ends this. */
  readonly connect = (page: ConnectedPage<Message>): (() => void) => {
    const ended = new AbortController();
    const isIdle = () => this.#streams.size === 0;
    const activity: Activity = {
      isIdle,
      untilIdle: async () => {
        do {
          await this.#changed.until(isIdle);
          await sleep(SETTLE_MS, ended.signal);
        } while (!isIdle());
      },
    };
    watch(page, this.#route, this.#tree, activity, ended.signal).catch((error: unknown) => {
      console.error("holdfast: the page no longer gets the turns of other windows", error);
    });
    return () => ended.abort();
  };

  readonly sendMessages = async (options: SendOptions): Promise<ReadableStream<SdkChunk>> => {
    const { trigger, messageId, body, headers, abortSignal } = options;
    const messages = [...options.messages] as UiMessage[];
    this.#headers = headers;
    await abortable(Promise.allSettled([this.#deciding]), abortSignal);
    const named = messages.find(({ id, role }) => id === messageId && role === "assistant");
    const last = (trigger === "submit-message" && named) || messages.at(-1);
    if (last?.role !== "user") {
      const turns = this.#turnsToContinue(last, messages);
      return this.#streamOf(options, (call) => this.#continue(last!, turns, body, call));
    }

    // The first message of the page may follow a turn that is not loaded.
    const replaced = this.#tree.turnOf(last);
    if (replaced && replaced.parent === undefined) await this.#tree.loadUntil(this.#route, replaced, 2, abortSignal);
    const shown = this.#tree.branch();
    const turn = this.#questionOf(last, messages.slice(0, -1), trigger, body);
    this.#tree.extend(turn);
    const kept = this.#tree.branch();
    // The question would wait for answers that the user no longer reads.
    const unwanted = shown.filter((other) => other !== turn && (other.reader?.aborted || !kept.includes(other)));
    return this.#streamOf(options, (call) => this.#ask(turn, unwanted, call));
  };

  readonly reconnectToStream = async (options: RequestOptions): Promise<ReadableStream<SdkChunk> | null> => {
    const isWanted = (turn: PageTurn) => !turn.closeReason || turn === this.#tree.toReplay;
    const exchanges = exchangesOf(this.#tree.branch()).filter((exchange) => exchange.some(isWanted));
    if (exchanges.length === 0) return null;
    this.#headers = options.headers ?? this.#headers;
    return this.#streamOf({ ...options, headers: this.#headers }, (call) => this.#resume(exchanges, call));
  };

  #questionOf(message: UiMessage, earlier: UiMessage[], trigger: string, body: unknown): PageTurn {
    const tree = this.#tree;
    const previous = tree.lastTurnOf(earlier);
    const answer = previous && earlier.findLast((other) => other.role !== "user" && tree.turnOf(other) === previous);
    const unsent = answer ? decisionsIn(answer, exchangesOf(tree.branch(previous)).at(-1) ?? []) : [];
    const content = contentOf(message, body, unsent);
    const known = tree.turnOf(message);
    const parent = previous?.id ?? (known && (known.parent ?? tree.parentOf(known)?.id));
    const isSame =
      known && JSON.stringify([known.prompt, known.input]) === JSON.stringify([content.prompt, content.input]);
    // For a question that may not have arrived, `regenerate()` is the usual retry.
    const isRunning = known && !known.closeReason && !known.reader?.aborted;
    const isRetry = isSame && (known.isUnsent || (trigger === "submit-message" && isRunning));
    if (isRetry && !known.isStopped) return known;
    const id = isId(message.id) && !known ? message.id : randomId();
    return tree.add({ id, ...content, parent: parent ?? null, values: [], isUnsent: true }, message.id);
  }

  /** Those of the message that the page has. */
  #turnsToContinue(message: UiMessage | undefined, messages: UiMessage[]): PageTurn[] {
    const tree = this.#tree;
    const last = message && tree.turnOf(message);
    if (!last) throw new Error("the last message is neither the user's nor an answer of this chat");
    // The model of the later turns was told that the call has no result, and would never learn of its effect.
    if (tree.lastTurnOf(messages) !== last) throw new Error("A later message has replaced this request.");
    // Another window may have continued the message, or the stream of this one has failed at once.
    const exchange = exchangesOf(tree.branch(last)).at(-1)!;
    const isShown = (turn: PageTurn) => tree.branch().includes(turn) && (turn.closeReason || turn.hasOutput);
    return exchange.slice(0, Math.max(0, exchange.findLastIndex(isShown)) + 1);
  }

  async *#ask(turn: PageTurn, unwanted: PageTurn[], call: RouteCall): AsyncGenerator<Chunk, void> {
    turn.reader = call.signal;
    const write = this.#writeOf(call);
    const stored = this.#stop(unwanted).then(() => this.#send(turn, write));
    await abortable(stored, call.signal);
    yield { type: "start", messageId: answerIdOf(turn.id) };
    yield* answerChunks(this.#route, turn, new MessageChunks("page"), call);
  }

  async *#continue(message: UiMessage, turns: PageTurn[], body: unknown, call: RouteCall): AsyncGenerator<Chunk, void> {
    const last = turns.at(-1)!;
    if (last.reader?.aborted) await this.#stop([last]);
    // The page may have lost its stream just before the ending, and still show the calls.
    if (!last.closeReason) await loadAnswer(this.#route, last, call);
    const deciding = this.#route
      .decide(last.id, decisionsIn(message, turns), body === undefined ? undefined : { body }, this.#writeOf(call))
      .then((question) => {
        const turn = this.#tree.add({ ...question, values: [] });
        turn.reader = call.signal;
        this.#tree.extend(turn);
        return turn;
      });
    this.#deciding = deciding;
    const turn = await abortable(deciding, call.signal);
    yield { type: "start", messageId: message.id };
    yield* answerChunks(this.#route, turn, replayed(turns), call);
  }

  async *#resume(exchanges: PageTurn[][], call: RouteCall): AsyncGenerator<Chunk, void> {
    for (const turn of exchanges.flat()) turn.reader = call.signal;
    for (const exchange of exchanges) {
      await abortable(this.#send(exchange[0]!, this.#writeOf(call)), call.signal);
      for await (const chunk of resumedChunks(this.#route, exchange, call)) {
        const isLatest = exchange.at(-1) === this.#tree.tip;
        if (isLatest && isEnd(chunk)) this.#tree.toReplay = undefined;
        // The SDK stops reading at an error. The ending part of an earlier answer has its message.
        if (isLatest || chunk.type !== "error") yield chunk;
      }
    }
  }

  #writeOf({ headers }: RouteCall): RouteCall {
    return { headers, signal: this.#deletion.signal };
  }

  /** An earlier question may have failed, or another stream may be repeating it. This one must not overtake it. */
  async #send(turn: PageTurn, call: RouteCall): Promise<void> {
    for (const each of this.#tree.branch(turn)) {
      if (!each.isUnsent) continue;
      try {
        await this.#route.ask(each, call);
        each.isUnsent = false;
      } catch (error) {
        // After any other error the outcome is unknown, so a resumption asks again.
        if (error instanceof Rejection) this.#tree.remove(each);
        if (each === turn || !(error instanceof Rejection)) throw error;
      }
    }
  }

  async #stop(turns: PageTurn[]): Promise<void> {
    const open = turns.filter(({ closeReason }) => !closeReason);
    for (const turn of open) turn.isStopped = true;
    // The last first, so that a queued answer does not begin when the one before it ends.
    for (const turn of open.toReversed()) {
      await this.#route.stop(turn.id, { headers: this.#headers });
      turn.reader = undefined;
    }
  }

  #streamOf(options: RequestOptions, open: (call: RouteCall) => AsyncGenerator<Chunk, void>): ReadableStream<SdkChunk> {
    const abandoned = new AbortController();
    const chunks = open({ headers: options.headers, signal: abandoned.signal });
    const end = () => {
      this.#streams.delete(chunks);
      this.#changed.notify();
    };
    this.#streams.add(chunks);
    onAbort(abandoned.signal, end);
    onAbort(options.abortSignal, (reason) => abandoned.abort(reason));
    return new ReadableStream<SdkChunk>(
      {
        async pull(controller) {
          const { done, value } = await chunks.next().catch((error: unknown) => {
            end();
            throw error;
          });
          if (!done) return controller.enqueue(value as SdkChunk);
          end();
          controller.close();
        },
        async cancel() {
          // `return` waits for a pending `next`, which the abort ends.
          abandoned.abort();
          await chunks.return();
        },
      },
      { highWaterMark: 0 },
    );
  }
}
