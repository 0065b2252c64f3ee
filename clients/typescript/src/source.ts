// Copies the output of a source, such as a language model, to a writer.
import { NeedsAdapter } from "./failure.js";
import { incomplete } from "./finish_reasons.js";
import { isFraming, isProse, PartWatcher } from "./parts.js";
import { hasContent, ProviderWatcher, textOfProvider } from "./provider_streams.js";
import { textOf, type TextResult } from "./result_text.js";
import { listenToTools, RunningTools, type ToolListener, type ToolResult } from "./tool_results.js";
import { abortable, onAbort, throwIfAborted } from "./waiting.js";
import type { Writer } from "./writer.js";

export type Chunks<T> = Iterable<T> | AsyncIterable<T> | ReadableStream<T>;

type Output<T> = Chunks<T> | TextResult;

/**
 * A function is called once the response owns its stream. Its signal aborts when the response ends before the source
 * does.
 */
export type Source<T> = Output<T> | ((signal: AbortSignal) => Output<T> | PromiseLike<Output<T>>);

interface Step {
  done?: boolean;
  value?: unknown;
}

export class Pump {
  /** The source has yielded more than the chunks that frame an answer. */
  hasOutput = false;
  readonly tools = new RunningTools();
  readonly #stop = new AbortController();
  readonly #open: () => Promise<ReturnType<typeof open>>;
  readonly #takesValues: boolean;
  #hasEnded = false;
  #isProse = false;
  #isOfSdk = false;
  #onTool: ToolListener | undefined;

  constructor(source: Source<unknown>, takesValues: boolean) {
    const { signal } = this.#stop;
    let opened: Promise<ReturnType<typeof open>> | undefined;
    const start = async () => {
      const output = typeof source === "function" ? await source(signal) : source;
      const chunks = isTextResult(output) ? textOf(output) : output;
      this.#isProse = isProse(source) || isProse(chunks);
      this.#isOfSdk = isStreamOfSdk(chunks);
      listenToTools(chunks, (result) => this.#finishTool(result));
      return open(chunks, signal);
    };
    this.#open = () => {
      opened ??= start();
      return opened;
    };
    this.#takesValues = takesValues;
    // Any source but a function may be running already, so `stop` must be able to cancel it. `copyTo` gets the error.
    if (typeof source !== "function") this.#open().catch(() => {});
  }

  /** Aborts the source, unless it has ended. */
  stop(reason?: unknown): void {
    if (!this.#hasEnded) this.#stop.abort(reason);
  }

  /** Rejects as soon as the source or the writer fails, or `stop` is called. `onTool` precedes a tool's result. */
  async copyTo(writer: Writer, onTool?: ToolListener, approvedCalls: string[] = []): Promise<void> {
    this.#onTool = onTool;
    const unlink = onAbort(writer.signal, (reason) => this.stop(reason));
    try {
      await abortable(this.#copy(writer, approvedCalls), this.#stop.signal);
      this.#hasEnded = true;
      this.tools.clear();
    } catch (error) {
      // A source that fails by itself has reported the tools that it has run.
      if (!this.#stop.signal.aborted) this.tools.clear();
      this.stop(error);
      throw error;
    } finally {
      unlink();
    }
  }

  #finishTool(result: ToolResult): Promise<void> | undefined {
    const withCall = this.tools.finish(result);
    return this.#onTool?.(withCall);
  }

  async #copy(writer: Writer, approvedCalls: string[]): Promise<void> {
    const { signal } = this.#stop;
    throwIfAborted(signal);
    const next = await this.#open();
    this.tools.expect(approvedCalls);
    const parts = new PartWatcher();
    const provider = new ProviderWatcher();
    // The first half of a surrogate pair has no encoding of its own.
    let half = "";
    for (;;) {
      const { done, value } = await next();
      // A cancelled source reports its end too.
      throwIfAborted(signal);
      if (done) break;
      if (this.#isOfSdk && typeof value === "string") throw new NeedsAdapter("textStream", "textOf(result)");
      if (!this.#isProse || typeof value !== "string") {
        for (const result of parts.observe(value)) await this.#finishTool(result);
        this.tools.observe(value);
      }
      const isOfProvider = provider.observe(value);
      let chunk = isOfProvider && !this.#takesValues ? textOfProvider(value) : value;
      if (!this.#takesValues && typeof chunk === "string") {
        const text = half + chunk;
        half = (text.charCodeAt(text.length - 1) & 0xfc00) === 0xd800 ? text.slice(-1) : "";
        chunk = half ? text.slice(0, -1) : text;
      }
      if (chunk === undefined || (!this.#takesValues && isEmpty(chunk))) continue;
      this.hasOutput ||= isOfProvider ? hasContent(value) : !isFraming(chunk);
      void writer.append(chunk);
      await writer.ready;
    }
    if (half) void writer.append(half);
    parts.requireFinished();
    provider.requireFinished();
    if (this.hasOutput || half) return;
    throw this.#isOfSdk
      ? new NeedsAdapter("textStream", "textOf(result)")
      : incomplete("the source has ended without any output");
  }
}

function isTextResult(output: unknown): output is TextResult {
  return typeof output === "object" && output !== null && "fullStream" in output;
}

/** The AI SDK gives each stream of a result an iterator of its own. */
function isStreamOfSdk(chunks: unknown): boolean {
  return typeof (chunks as ReadableStream)?.getReader === "function" && Object.hasOwn(chunks!, Symbol.asyncIterator);
}

function isEmpty(chunk: unknown): boolean {
  return chunk === null || chunk === "" || (chunk instanceof Uint8Array && chunk.length === 0);
}

/** Returns a function that reads a chunk. The cancellation is not awaited, because a generator may be suspended. */
function open(chunks: Chunks<unknown>, signal: AbortSignal): () => Step | Promise<Step> {
  const cancelWith = (cancel: (reason: unknown) => Promise<unknown>) => {
    onAbort(signal, (reason) => void cancel(reason).catch(() => {}));
  };
  if (typeof chunks === "string") return open([chunks], signal);
  if (typeof chunks !== "object" || chunks === null) throw notIterable(chunks);
  // Unlike its iterator, the reader of a stream can be cancelled during a read.
  if ("getReader" in chunks) {
    const reader = chunks.getReader();
    cancelWith((reason) => reader.cancel(reason));
    return () => reader.read();
  }
  if (!(Symbol.asyncIterator in chunks || Symbol.iterator in chunks)) throw notIterable(chunks);
  const iterator = Symbol.asyncIterator in chunks ? chunks[Symbol.asyncIterator]() : chunks[Symbol.iterator]();
  cancelWith(async () => iterator.return?.());
  return () => iterator.next();
}

function notIterable(output: unknown): TypeError {
  const kind = output?.constructor?.name ?? (output === null ? "null" : typeof output);
  return new TypeError(`the source must be an iterable, a ReadableStream or a result of streamText(), not ${kind}`);
}
