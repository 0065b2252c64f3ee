// A `ChatTransport` for version 7 of the AI SDK. It runs in the page, and calls only the application's route.
//
// `useChat` calls its own `stop()` when its component unmounts, so the SDK's abort signal cannot mean that the user
// wants no answer. It only ends the reading, and the transport has a `stop()` of its own.
import { answerIdOf, MessageChunks } from "../chat/chunks.js";
import { isId, outcomeOf } from "../chat/layout.js";
import { exchangesOf } from "../chat/tool_calls.js";
import type { UiMessage } from "../chat/ui_messages.js";
import { type Chunk, joinDeltas, typeOf } from "../chat/values.js";
import { randomId } from "../random_id.js";
import { Condition, onAbort, sleep } from "../waiting.js";
import { contentOf, decisionsIn, replayed } from "./questions.js";
import { disconnect, Rejection, type RouteCall, type RouteClient } from "./route_client.js";
import type { PageTurn, Tree } from "./tree.js";
import { type Activity, type ConnectedPage, watch } from "./watch.js";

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
  #streams = 0;
  /** Those of the last request, which may have the application's credentials. */
  #headers: HeadersInit | undefined;
  /** The turn of a decision is unknown until the route has responded. */
  #deciding: Promise<unknown> | undefined;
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
    const isIdle = () => this.#streams === 0;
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
    const { trigger, messageId, body } = options;
    const messages = options.messages as readonly UiMessage[];
    const named = messages.find(({ id, role }) => id === messageId && role === "assistant");
    const last = (trigger === "submit-message" && named) || messages.at(-1);
    if (last?.role !== "user") return this.#streamOf(options, (call) => this.#continue(last, body, call));

    // The first message of the page may follow a turn that is not loaded.
    const replaced = this.#tree.turnOf(last);
    if (replaced && replaced.parent === undefined) {
      await this.#tree.loadUntil(this.#route, replaced, 2, options.abortSignal);
    }
    const shown = this.#tree.branch();
    const turn = this.#questionOf(last, messages, trigger, body);
    this.#tree.extend(turn);
    const kept = this.#tree.branch();
    // The question would wait for answers that the user no longer reads.
    const unwanted = shown.filter((other) => other !== turn && (other.isAborted || !kept.includes(other)));
    return this.#streamOf(options, (call) => this.#ask(turn, unwanted, call));
  };

  readonly reconnectToStream = async (options: RequestOptions): Promise<ReadableStream<SdkChunk> | null> => {
    const isWanted = ({ closeReason, needsReplay }: PageTurn) => !closeReason || needsReplay;
    const exchanges = exchangesOf(this.#tree.branch()).filter((exchange) => exchange.some(isWanted));
    return exchanges.length > 0 ? this.#streamOf(options, (call) => this.#resume(exchanges, call)) : null;
  };

  #questionOf(message: UiMessage, messages: readonly UiMessage[], trigger: string, body: unknown): PageTurn {
    const tree = this.#tree;
    const content = contentOf(message, body);
    // The application may have added messages of its own.
    const earlier = messages.slice(0, -1).findLast((other) => tree.turnOf(other));
    const known = tree.turnOf(message);
    const parent = earlier ? tree.turnOf(earlier)!.id : known && (known.parent ?? tree.parentOf(known)?.id);
    const isSame =
      known && JSON.stringify([known.prompt, known.input]) === JSON.stringify([content.prompt, content.input]);
    // For a question that may not have arrived, `regenerate()` is the usual retry.
    if (isSame && (known.isUnsent || (trigger === "submit-message" && !known.closeReason))) return known;
    const id = isId(message.id) && !known ? message.id : randomId();
    return tree.add({ id, ...content, parent: parent ?? null, values: [], isUnsent: true }, message.id);
  }

  async *#ask(turn: PageTurn, unwanted: PageTurn[], call: RouteCall): AsyncGenerator<Chunk, void> {
    await this.#stop(unwanted);
    await this.#send(turn, call);
    yield { type: "start", messageId: answerIdOf(turn.id) };
    yield* this.#answer(turn, new MessageChunks("page"), true, call);
  }

  async *#continue(message: UiMessage | undefined, body: unknown, call: RouteCall): AsyncGenerator<Chunk, void> {
    const tree = this.#tree;
    const last = message && tree.turnOf(message);
    if (!last) throw new Error("the last message is neither the user's nor an answer of this chat");
    const exchange = exchangesOf(tree.branch(last)).at(-1)!;
    // Another window may have continued the message, and this one has yet to show that.
    const unseen = exchange.findIndex(({ closeReason }, index) => index > 0 && !closeReason);
    const turns = unseen < 0 ? exchange : exchange.slice(0, unseen);
    const deciding = this.#route
      .decide(turns.at(-1)!.id, decisionsIn(message, turns), body === undefined ? undefined : { body }, call)
      .then((question) => {
        const turn = tree.add({ ...question, values: [] });
        tree.extend(turn);
        return turn;
      });
    this.#deciding = deciding;
    const turn = await deciding;
    yield { type: "start", messageId: message.id };
    yield* this.#answer(turn, replayed(turns), true, call);
  }

  async *#resume(exchanges: PageTurn[][], call: RouteCall): AsyncGenerator<Chunk, void> {
    for (const exchange of exchanges) {
      const question = exchange[0]!;
      const last = exchange.at(-1)!;
      await this.#send(question, call);
      yield { type: "start", messageId: answerIdOf(question.id) };
      const message = new MessageChunks("page");
      for (const turn of exchange) {
        const isLast = turn === last;
        const reportsError = isLast && exchange === exchanges.at(-1) && turn === this.#tree.tip;
        for await (const chunk of this.#answer(turn, message, reportsError, call)) {
          yield isLast ? chunk : withoutCallback(chunk);
        }
      }
    }
  }

  async *#answer(
    turn: PageTurn,
    message: MessageChunks,
    reportsError: boolean,
    call: RouteCall,
  ): AsyncGenerator<Chunk, void> {
    turn.isAborted = false;
    const unlink = onAbort(call.signal, () => {
      turn.isAborted = true;
    });
    try {
      yield* message.begin(turn.decisions);
      let attempt: unknown[] = [];
      for await (const event of turn.closeReason ? [{ ...turn }] : this.#route.updates(turn.id, call)) {
        const { values = [], closeReason } = event;
        if ("discard" in event && event.discard) {
          const retraction = message.discard();
          // Only a resumption can clear the message.
          if (!retraction && values.some((value) => typeOf(value) !== "error")) {
            throw disconnect("the answer was replaced");
          }
          attempt = [];
          yield* retraction ?? [];
        }
        message.isFinal ||= closeReason !== undefined;
        for (const value of values) {
          attempt.push(value);
          yield* message.convert(value);
        }
        if (!closeReason) continue;
        const outcome = outcomeOf({ ...event, closeReason });
        const { chunks, error } = message.end(outcome);
        yield* chunks;
        Object.assign(turn, outcome, { values: joinDeltas(attempt), needsReplay: false });
        // The SDK stops reading at an error. The ending part of an earlier answer has its message.
        if (error && reportsError) yield error;
      }
    } finally {
      unlink();
    }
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
    // The last first, so that a queued answer does not begin when the one before it ends.
    for (const turn of turns.toReversed()) {
      if (!turn.closeReason) await this.#route.stop(turn.id, { headers: this.#headers });
      turn.isAborted = false;
    }
  }

  #streamOf(options: RequestOptions, open: (call: RouteCall) => AsyncGenerator<Chunk, void>): ReadableStream<SdkChunk> {
    const { abortSignal, headers = this.#headers } = options;
    this.#headers = headers;
    const ended = new AbortController();
    const chunks = open({ headers, signal: ended.signal });
    this.#streams++;
    onAbort(ended.signal, () => {
      this.#streams--;
      this.#changed.notify();
    });
    onAbort(abortSignal, (reason) => ended.abort(reason));
    return new ReadableStream<SdkChunk>(
      {
        async pull(controller) {
          const { done, value } = await chunks.next().catch((error: unknown) => {
            ended.abort();
            throw error;
          });
          if (!done) return controller.enqueue(value as SdkChunk);
          ended.abort();
          controller.close();
        },
        async cancel() {
          // `return` waits for a pending `next`, which the abort ends.
          ended.abort();
          await chunks.return();
        },
      },
      { highWaterMark: 0 },
    );
  }
}

/** A call that a decision has settled must not reach `onToolCall` again. Its next chunk replaces the error. */
function withoutCallback(chunk: Chunk): Chunk {
  return chunk.type === "tool-input-available" ? { ...chunk, type: "tool-input-error" } : chunk;
}
