// A `ChatTransport` for version 7 of the AI SDK. It runs in the page, and calls only the application's route.
//
// `useChat` calls its own `stop()` when its component unmounts, so the SDK's abort signal cannot mean that the user
// wants no answer. It only ends the reading, and the transport has a `stop()` of its own.
import { answerIdOf, AttemptChunks, type Chunk, isFailure } from "./chat_chunks.js";
import type { Question } from "./chat_layout.js";
import type { RouteTurn } from "./chat_route.js";
import { Rejection, RouteClient, type RouteOptions } from "./chat_route_client.js";
import { onAbort } from "./waiting.js";

export interface LoadChatOptions<Message, SdkChunk> extends RouteOptions {
  /** The function of this name from `ai`, which builds the earlier messages. */
  readUIMessageStream: (options: { stream: ReadableStream<SdkChunk> }) => AsyncIterable<Message>;
  /** Aborts the loading, and has no effect on the transport. */
  signal?: AbortSignal;
}

/** Pass both to `useChat`, with `resume: true`. */
export interface LoadedChat<Message, SdkChunk> {
  messages: Message[];
  transport: HoldfastChatTransport<SdkChunk>;
}

/** What the transport reads of a `UIMessage`. */
interface PageMessage {
  id: string;
  role: string;
  parts: readonly { type: string; text?: unknown }[];
}

interface RequestOptions {
  abortSignal?: AbortSignal;
  headers?: unknown;
  body?: unknown;
}

interface SendOptions extends RequestOptions {
  trigger: string;
  messages: readonly PageMessage[];
}

interface PageQuestion extends Question {
  isStored: boolean;
  /** The page has yet to get the ending of its answer. */
  isOpen: boolean;
}

/** Loads the last turns of the chat that `serveChat()` serves at this URL, and creates its transport. */
export async function loadChat<Message, SdkChunk>(
  url: string,
  options: LoadChatOptions<Message, SdkChunk>,
): Promise<LoadedChat<Message, SdkChunk>> {
  const build = (chunks: Chunk[]) => messageOfChunks(chunks, options.readUIMessageStream);
  // An SDK without this chunk ignores it, and would show the text of all attempts.
  const probe = await build([{ type: "text-start", id: "probe" }, { type: "reset-step" }]);
  if ((probe as PageMessage).parts.length > 0) {
    throw new TypeError("loadChat() needs version 7 of the AI SDK, with the chunk reset-step");
  }

  const route = new RouteClient(url, options);
  const turns = await route.turns(options.signal);
  const messages: Message[] = [];
  for (const turn of turns) {
    messages.push({ id: turn.id, role: "user", parts: [{ type: "text", text: turn.prompt }] } as Message);
    messages.push(await build(chunksOfTurn(turn)));
  }
  const questions = turns.map(({ id, prompt, closeReason }, index) => {
    // Only a stream can set the error of `useChat`, so a last answer that has failed is resumed too.
    const isOpen = !closeReason || (isFailure(closeReason) && index === turns.length - 1);
    return { id, prompt, isStored: true, isOpen };
  });
  return { messages, transport: new HoldfastChatTransport(route, questions) };
}

function chunksOfTurn({ id, values, closeReason }: RouteTurn): Chunk[] {
  const attempt = new AttemptChunks();
  const content = values.flatMap((value) => attempt.convert(value));
  const ending = closeReason ? attempt.end(closeReason).chunks : [];
  return [{ type: "start", messageId: answerIdOf(id) }, ...content, ...ending];
}

async function messageOfChunks<Message, SdkChunk>(
  chunks: Chunk[],
  read: LoadChatOptions<Message, SdkChunk>["readUIMessageStream"],
): Promise<Message> {
  const stream = new ReadableStream<SdkChunk>({
    start(controller) {
      for (const chunk of chunks) controller.enqueue(chunk as SdkChunk);
      controller.close();
    },
  });
  let message: Message | undefined;
  for await (const snapshot of read({ stream })) message = snapshot;
  if (!message) throw new TypeError("readUIMessageStream has yielded no message");
  return message;
}

export class HoldfastChatTransport<SdkChunk> {
  /** Tells the SDK to clear what it has of an answer that is resumed. */
  readonly resumeStreamIsReplay = true;
  readonly #route: RouteClient;
  /** In the order in which they were asked. */
  readonly #questions: Map<string, PageQuestion>;

  constructor(route: RouteClient, questions: PageQuestion[]) {
    this.#route = route;
    this.#questions = new Map(questions.map((question) => [question.id, question]));
  }

  /** Ends the open answers of this page as `cancelled`, and aborts the model. Their streams deliver that ending. */
  readonly stop = async (): Promise<void> => {
    // The last first, so that a queued answer does not begin when the one before it ends.
    for (const { id } of this.#open().reverse()) await this.#route.stop(id);
  };

  async sendMessages({ trigger, messages, ...options }: SendOptions): Promise<ReadableStream<SdkChunk>> {
    const { id, prompt } = questionOf(messages.at(-1));
    const known = this.#questions.get(id);
    // For a question that may not have arrived, `regenerate()` is the usual retry.
    const isRegenerated = trigger === "regenerate-message" && known?.isStored;
    const isEdited = known && known.prompt !== prompt;
    if (isRegenerated || isEdited) {
      throw new Error("a stored question cannot be regenerated or edited; send a new message instead");
    }
    rejectRequestOptions(options);
    const question = known ?? { id, prompt, isStored: false, isOpen: true };
    this.#questions.set(id, question);
    this.#forgetRemoved(messages);
    return this.#streamOf([question], options.abortSignal);
  }

  async reconnectToStream(options: RequestOptions): Promise<ReadableStream<SdkChunk> | null> {
    rejectRequestOptions(options);
    const questions = this.#open();
    return questions.length > 0 ? this.#streamOf(questions, options.abortSignal) : null;
  }

  #open(): PageQuestion[] {
    return [...this.#questions.values()].filter(({ isOpen }) => isOpen);
  }

  /** An application may remove a message that has failed, and send its text again. */
  #forgetRemoved(messages: readonly PageMessage[]): void {
    for (const { id, isStored } of this.#questions.values()) {
      if (!isStored && !messages.some((message) => message.id === id)) this.#questions.delete(id);
    }
  }

  #streamOf(questions: PageQuestion[], signal: AbortSignal | undefined): ReadableStream<SdkChunk> {
    const ended = new AbortController();
    onAbort(signal, (reason) => ended.abort(reason));
    const chunks = this.#chunksOf(questions, ended.signal);
    return new ReadableStream<SdkChunk>(
      {
        async pull(controller) {
          const { done, value } = await chunks.next();
          if (done) controller.close();
          else controller.enqueue(value as SdkChunk);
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

  async *#chunksOf(questions: PageQuestion[], signal: AbortSignal): AsyncGenerator<Chunk, void> {
    for (const question of questions) {
      await this.#storeInOrder(question, signal);
      yield { type: "start", messageId: answerIdOf(question.id) };
      let attempt = new AttemptChunks();
      for await (const { values = [], discard, closeReason } of this.#route.updates(question.id, signal)) {
        if (discard) {
          attempt = new AttemptChunks();
          yield { type: "reset-step" };
        }
        for (const value of values) yield* attempt.convert(value);
        if (!closeReason) continue;
        const { chunks, error } = attempt.end(closeReason);
        yield* chunks;
        question.isOpen = false;
        // The SDK stops reading at an error. The ending part of an earlier answer has its message.
        if (error && question === questions.at(-1)) yield error;
      }
    }
  }

  /** An earlier question may have failed, or another stream may be repeating it. This one must not overtake it. */
  async #storeInOrder(question: PageQuestion, signal: AbortSignal): Promise<void> {
    if (question.isStored) return;
    const questions = [...this.#questions.values()];
    for (const earlier of questions.filter((_, index) => index < questions.indexOf(question))) {
      await this.#store(earlier, signal).catch((error: unknown) => {
        // A rejected question has no place in the order.
        if (!(error instanceof Rejection)) throw error;
      });
    }
    await this.#store(question, signal);
  }

  async #store(question: PageQuestion, signal: AbortSignal): Promise<void> {
    if (question.isStored) return;
    try {
      await this.#route.ask(question, signal);
      question.isStored = true;
    } catch (error) {
      // After any other error the outcome is unknown, so a resumption asks again.
      if (error instanceof Rejection) this.#questions.delete(question.id);
      throw error;
    }
  }
}

function questionOf(message: PageMessage | undefined): Question {
  if (message?.role !== "user") {
    throw new Error("only a user's message can be sent; tools must run in the worker, without approval");
  }
  const other = message.parts.find(({ type }) => type !== "text");
  if (other) throw new Error(`a question can have only text, not a part of the type ${other.type}`);
  return { id: message.id, prompt: message.parts.map(({ text }) => text).join("\n") };
}

function rejectRequestOptions({ headers, body }: RequestOptions): void {
  if (headers || body) {
    throw new Error("a question has no headers or body of its own; use the option fetch of loadChat()");
  }
}
