// Appends to one stream exactly once and in order, in pipelined batches.
import { Batch, type Data, dataOf, ignorable } from "./batch.js";
import { DELETED, hasCode, HoldfastError, requirePositive, unknownOutcome } from "./error.js";
import { type CreateOptions, type Ending, Lifecycle } from "./lifecycle.js";
import { type CloseReason, isJson, offsetsBefore } from "./message.js";
import { type Append, hasExactOffset, randomId, type Producers } from "./producer.js";
import type { Call, Transport } from "./transport.js";
import { Condition, onAbort } from "./waiting.js";

export interface WriterOptions {
  /** Default: `application/json`. */
  contentType?: string;
  /** With a content type that ends in `+json`: the stream has `Stream-Mode: json`. */
  json?: boolean;
  /** Creates the stream if it does not exist. */
  create?: boolean | CreateOptions;
  /** `append()` fails with `buffer_full` while this much is unacknowledged. Default: 16 MiB. */
  maxBufferBytes?: number;
  /** Default: 512 KiB. */
  maxBatchBytes?: number;
  /** The most batches in flight, up to 8. Default: 4. */
  maxInFlight?: number;
  /** The longest silence before a keep-alive. Default and maximum: a quarter of the stream's idle timeout. */
  keepAliveMs?: number;
  /** Gives up all unacknowledged appends. */
  signal?: AbortSignal;
}

interface Sent extends Append {
  batch: Batch;
  /** Shared by the batches of one producer id. */
  abandon: AbortController;
}

/** The server knows the offsets of this many appends of a producer. */
const IN_FLIGHT_MAX = 8;
/** Counted for each append, so that the buffer bounds their number too. */
const ENTRY_BYTES = 16;
/** Leaves time to try other nodes. */
const KEEP_ALIVES_PER_TIMEOUT = 4;
const KEEP_ALIVE_MAX_MS = 3_600_000;

const newProducer = () => ({ id: randomId(), epoch: 0, seq: 0, abandon: new AbortController() });

/** The stored appends are always a prefix of the calls: once an append is rejected, so are all later ones. */
export class Writer<T = unknown> {
  readonly #transport: Transport;
  readonly #producers: Producers;
  readonly #stream: Lifecycle;
  readonly #call: Call;
  readonly #contentType: string;
  readonly #isJson: boolean;
  readonly #limits: Record<"maxBufferBytes" | "maxBatchBytes" | "maxInFlight" | "keepAliveMs", number>;
  readonly #failed = new AbortController();
  readonly #changed = new Condition();
  readonly #inFlight: Sent[] = [];
  readonly #unlink: () => void;
  readonly #unsent: Batch[] = [];
  #last: Promise<unknown> | undefined;
  #bufferedBytes = 0;
  #producer = newProducer();
  #error: unknown;
  #isCreating = false;
  #state: "open" | "ending" | "ended" = "open";
  #keepAliveTimer: ReturnType<typeof setTimeout> | undefined;

  constructor(transport: Transport, producers: Producers, stream: string, options: WriterOptions) {
    const { maxBufferBytes = 16 << 20, maxBatchBytes = 512 << 10, maxInFlight = 4, keepAliveMs = Infinity } = options;
    const { contentType = "application/json", create, signal } = options;
    this.#limits = { maxBufferBytes, maxBatchBytes, maxInFlight, keepAliveMs };
    requirePositive(this.#limits);
    if (maxInFlight > IN_FLIGHT_MAX) throw new RangeError(`maxInFlight must be at most ${IN_FLIGHT_MAX}`);
    this.#transport = transport;
    this.#producers = producers;
    this.#stream = new Lifecycle(transport, stream);
    this.#call = { persistent: true, interruptible: true, session: transport.session, signal };
    this.#contentType = contentType;
    this.#isJson = options.json || isJson(contentType);
    this.#unlink = onAbort(signal, (reason) => this.#fail(reason, unknownOutcome(`an append to ${stream}`, reason)));
    if (create) void this.#create(create === true ? {} : create);
    else this.#scheduleKeepAlive();
  }

  /** Aborts with the writer's first error, for example when another client has closed the stream. */
  get signal(): AbortSignal {
    return this.#failed.signal;
  }

  /** Resolves when the stream is created and the buffer is less than half full. Rejects if the writer has failed. */
  get ready(): Promise<void> {
    const hasCapacity = () => !this.#isCreating && this.#bufferedBytes < this.#limits.maxBufferBytes / 2;
    return this.#changed.until(() => this.signal.aborted || hasCapacity()).then(() => this.#throwIfFailed());
  }

  /**
   * Appends a value to a JSON stream, or text or bytes to another. Resolves with the qualified offset after it.
   * The promise may be ignored: `flush()`, `close()` and `signal` report a failure too.
   */
  append(value: T): Promise<string> {
    if (this.#state !== "open" && !this.signal.aborted) return Promise.reject(new TypeError("the writer has ended"));
    try {
      this.#throwIfFailed();
      if (this.#bufferedBytes >= this.#limits.maxBufferBytes) {
        throw new HoldfastError("buffer_full", "maxBufferBytes is reached; await writer.ready before each append");
      }
      return (this.#last = this.#enqueue(dataOf(value, this.#isJson)));
    } catch (error) {
      this.#refuse(error);
      return ignorable(Promise.reject(error));
    }
  }

  /** Resolves when all earlier appends are stored. Rejects if the writer has failed. */
  async flush(): Promise<void> {
    await this.#drain();
    this.#throwIfFailed();
  }

  /** Flushes, and closes the stream. A writer that has failed cannot close it as `complete`. */
  close(reason: Exclude<CloseReason, "abandoned"> = "complete"): Promise<Ending> {
    return this.#end(async () => {
      await this.#drain();
      // The stream may belong to another writer.
      const isForeign = !this.#stream.incarnation || hasCode(this.#error, "stream_exists");
      if (reason === "complete" || isForeign) this.#throwIfFailed();
      const ending = await this.#stream.close(reason, this.#call);
      if (reason !== "complete" || ending.closeReason === reason) return ending;
      const { closeReason, offset } = ending;
      const headers = new Headers({ "stream-close-reason": closeReason, "stream-next-offset": offset });
      throw new HoldfastError("stream_closed", `the stream was closed as ${closeReason}`, { status: 409, headers });
    });
  }

  /** Flushes, and stops the keep-alives. The stream stays open. */
  release(): Promise<void> {
    return this.#end(() => this.flush());
  }

  #end<R>(finish: () => Promise<R>): Promise<R> {
    this.#state = "ending";
    return finish().finally(() => {
      this.#state = "ended";
      clearTimeout(this.#keepAliveTimer);
      this.#unlink();
    });
  }

  async #drain(): Promise<void> {
    await this.#last?.catch(() => {});
    await this.#changed.until(() => !this.#isCreating);
  }

  async #create(options: CreateOptions): Promise<void> {
    this.#isCreating = true;
    // The idle timeout runs while a lost response is awaited.
    const timeoutMs = this.#timeoutMs((options.idleTimeoutSeconds ?? Infinity) * 1000);
    const call = { ...this.#call, timeoutMs };
    const needsMode = this.#isJson && !isJson(this.#contentType);
    const headers = { ...options.headers, ...(needsMode && { "stream-mode": "json" }) };
    await this.#stream.create(this.#contentType, { ...options, headers }, call).catch((error) => this.#fail(error));
    this.#isCreating = false;
    this.#advance();
  }

  #enqueue(data: Data): Promise<string> {
    let batch = this.#unsent.at(-1);
    if (!batch) queueMicrotask(() => this.#sendBatches());
    if (!batch || batch.bytes + data.length > this.#limits.maxBatchBytes) {
      this.#unsent.push((batch = new Batch(this.#isJson)));
    }
    const before = batch.bytes;
    const promise = batch.add(data);
    this.#bufferedBytes += batch.bytes - before + ENTRY_BYTES;
    return promise;
  }

  #advance(): void {
    this.#sendBatches();
    this.#scheduleKeepAlive();
    this.#changed.notify();
  }

  #sendBatches(): void {
    // Until the incarnation is known, a second batch could reach a recreated stream.
    const window = this.#stream.incarnation ? this.#limits.maxInFlight : 1;
    while (!this.#isCreating && this.#unsent.length > 0 && this.#inFlight.length < window) {
      const sent = { ...this.#producer, batch: this.#unsent.shift()! };
      this.#producer.seq++;
      this.#inFlight.push(sent);
      this.#send(sent).catch((error: unknown) => {
        if (!sent.abandon.signal.aborted) this.#fail(error, unknownOutcome("an append", error));
      });
    }
  }

  async #send(sent: Sent): Promise<void> {
    const { signal } = sent.abandon;
    const claim = sent.seq === 0 ? this.#stream.claim : undefined;
    const headers = this.#stream.headers({ "content-type": this.#contentType, "stream-seq": claim });
    const init = { headers, body: sent.batch.body() };
    for (;;) {
      const wasOldest = this.#inFlight[0] === sent;
      const { response, error } = await this.#producers.send(this.#stream.path, sent, { ...this.#call, init, signal });
      await this.#changed.until(() => signal.aborted || this.#inFlight[0] === sent);
      if (signal.aborted) return;
      if (!error) return this.#acknowledge(sent, response);
      // The error of any other batch may only mean that it has overtaken its predecessor.
      if (wasOldest) return this.#recover(sent, error);
    }
  }

  #acknowledge({ batch }: Sent, response: Response): void {
    this.#stream.observe(response);
    this.#stream.claim = undefined;
    this.#inFlight.shift();
    this.#bufferedBytes -= batch.bytes + batch.count * ENTRY_BYTES;
    const end = response.headers.get("stream-next-offset")!;
    batch.resolve(hasExactOffset(response) ? offsetsBefore(end) : () => end);
    this.#advance();
  }

  /** Handles the rejection of the oldest batch, without which the server stores none of the later ones. */
  #recover({ batch: { count, bytes }, seq }: Sent, error: HoldfastError): void {
    const isTooLarge = error.status === 413 && count > 1;
    const isUnknownProducer = error.code === "producer_forgotten" || error.headers["producer-expected-seq"] === "0";
    if (!isTooLarge && !(isUnknownProducer && seq > 0)) return this.#fail(this.#stream.explain(error));
    if (isTooLarge) this.#limits.maxBatchBytes = bytes / 2;
    this.#bufferedBytes = 0;
    for (const batch of [...this.#abandonBatches(), ...this.#unsent.splice(0)]) {
      batch.transfer((data) => this.#enqueue(data));
    }
    this.#producer = newProducer();
    this.#advance();
  }

  #abandonBatches(): Batch[] {
    this.#producer.abandon.abort();
    return this.#inFlight.splice(0).map(({ batch }) => batch);
  }

  #scheduleKeepAlive(): void {
    clearTimeout(this.#keepAliveTimer);
    const intervalMs = Math.min(this.#limits.keepAliveMs, this.#stream.idleTimeoutMs / KEEP_ALIVES_PER_TIMEOUT);
    const isFinished = this.#state === "ended" || (this.signal.aborted && this.#inFlight.length === 0);
    if (intervalMs === Infinity || isFinished) return;
    this.#keepAliveTimer = setTimeout(() => void this.#keepAlive(intervalMs), Math.min(intervalMs, KEEP_ALIVE_MAX_MS));
    // A process that has nothing else to do may exit.
    (this.#keepAliveTimer as { unref?: () => void }).unref?.();
  }

  async #keepAlive(retryMs: number): Promise<void> {
    try {
      const timeoutMs = this.#timeoutMs(this.#stream.idleTimeoutMs);
      if (!(await this.#stream.keepAlive({ ...this.#call, retryMs, timeoutMs }))) this.#limits.keepAliveMs = Infinity;
    } catch (error) {
      // A writer that is ending may have closed the stream itself, and the data may be that of a claim in flight.
      const isAmbiguous = this.#state !== "open" || (this.#stream.claim !== undefined && this.#inFlight.length > 0);
      const isFinal = hasCode(error, "stream_closed", "user_changed", ...DELETED);
      if (isFinal && !isAmbiguous) this.#refuse(this.#stream.explain(error));
    }
    this.#scheduleKeepAlive();
  }

  #timeoutMs(idleTimeoutMs: number): number {
    return Math.min(this.#transport.timeoutMs, Math.max(1000, idleTimeoutMs / KEEP_ALIVES_PER_TIMEOUT) || Infinity);
  }

  /** Rejects all later appends. Those in the buffer continue. */
  #refuse(error: unknown): void {
    this.#error ??= error;
    this.#failed.abort(error);
    this.#changed.notify();
  }

  #fail(error: unknown, ofSent = error): void {
    if (hasCode(ofSent, "outcome_unknown")) this.#stream.claim = undefined;
    for (const batch of this.#abandonBatches()) batch.reject(ofSent);
    for (const batch of this.#unsent.splice(0)) batch.reject(error);
    clearTimeout(this.#keepAliveTimer);
    this.#refuse(error);
  }

  #throwIfFailed(): void {
    if (this.#failed.signal.aborted) throw this.#error;
  }
}
