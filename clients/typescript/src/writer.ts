// Appends to one stream exactly once and in order, in pipelined batches.
import { Batch, type Data, dataOf, ignorable } from "./batch.js";
import { hasCode, HoldfastError, requirePositive, unknownOutcome } from "./error.js";
import { KeepAlive, requestTimeoutMs } from "./keepalive.js";
import type { CreateOptions, Ending, Lifecycle } from "./lifecycle.js";
import { type CloseReason, isJson, offsetsBefore } from "./message.js";
import type { Outbox } from "./outbox.js";
import type { Append, Producers } from "./producer.js";
import { randomId } from "./random_id.js";
import { captureRequest } from "./request_scope.js";
import type { Call, Transport } from "./transport.js";
import { Condition, onAbort, Trigger } from "./waiting.js";
import type { Fields, Reply, Send, Write } from "./write.js";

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

/** What the writers of a client share. */
export interface Writing {
  transport: Transport;
  producers: Producers;
  /** Absent where writers cannot share requests. */
  outbox?: Outbox;
  send: Send;
  /** The least time between two batches of a writer that are not full. It is zero if the outbox paces them. */
  intervalMs: number;
}

interface Sent extends Append {
  batch: Batch;
  queuedAt: number;
  /** Shared by the batches of one producer id. */
  abandon: Trigger;
}

/** The server knows the offsets of this many appends of a producer. */
const IN_FLIGHT_MAX = 8;
/** Counted for each append, so that the buffer bounds their number too. */
const ENTRY_BYTES = 16;
/** An application waits for each append if this many in a row have followed an acknowledgement within a millisecond. */
const AWAITED_STREAK = 3;
const RESOLVED = Promise.resolve();

const ofOtherRequest = () =>
  new TypeError("in workerd, a writer belongs to the request that has created it; create one per request");

const newProducer = () => ({ id: randomId(), epoch: 0, seq: 0, abandon: new Trigger() });

/** The stored appends are always a prefix of the calls: once an append is rejected, so are all later ones. */
export class Writer<T = unknown> {
  readonly #client: Writing;
  readonly #keepAlive: KeepAlive;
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
  /** The last batch for which `flush()` or `close()` waits. */
  #flushed: Batch | undefined;
  #bufferedBytes = 0;
  #producer = newProducer();
  #error: unknown;
  #isCreating = false;
  #state: "open" | "ending" | "ended" = "open";
  #acknowledgedAt = -Infinity;
  #awaitedStreak = 0;
  readonly #isOwnRequest = captureRequest();
  /** Present while the interval since the last batch lasts. */
  #pause: ReturnType<typeof setTimeout> | undefined;

  constructor(client: Writing, stream: Lifecycle, options: WriterOptions, session = client.transport.session) {
    const { maxBufferBytes = 16 << 20, maxBatchBytes = 512 << 10, maxInFlight = 4, keepAliveMs = Infinity } = options;
    const { contentType = "application/json", create, signal } = options;
    this.#limits = { maxBufferBytes, maxBatchBytes, maxInFlight, keepAliveMs };
    requirePositive(this.#limits);
    if (maxInFlight > IN_FLIGHT_MAX) throw new RangeError(`maxInFlight must be at most ${IN_FLIGHT_MAX}`);
    this.#client = client;
    this.#stream = stream;
    this.#call = { persistent: true, interruptible: true, session, signal };
    // A keep-alive must not precede every batch. The idle timeout may still require that.
    const silenceMs = Math.max(keepAliveMs, 2 * client.intervalMs);
    this.#keepAlive = new KeepAlive(client.transport, stream, this.#call, silenceMs, (error) => {
      // A writer that is ending may have closed the stream itself, and the data may be that of a first append in
      // flight.
      const isAmbiguous = this.#state !== "open" || (stream.firstSeq !== undefined && this.#inFlight.length > 0);
      if (!isAmbiguous) this.#refuse(stream.explain(error));
    });
    this.#contentType = contentType;
    this.#isJson = options.json || isJson(contentType);
    this.#unlink = onAbort(signal, (reason) =>
      this.#fail(reason, unknownOutcome(`an append to ${stream.name}`, reason)),
    );
    if (create) void this.#create(create === true ? {} : create);
    else this.#keepAlive.restart();
  }

  /** Aborts with the writer's first error, for example when another client has closed the stream. */
  get signal(): AbortSignal {
    return this.#failed.signal;
  }

  /** Resolves when the stream is created and the buffer is less than half full. Rejects if the writer has failed. */
  get ready(): Promise<void> {
    if (!this.#isOwnRequest()) return Promise.reject(ofOtherRequest());
    const hasCapacity = () => !this.#isCreating && this.#bufferedBytes < this.#limits.maxBufferBytes / 2;
    if (hasCapacity() && this.#error === undefined) return RESOLVED;
    return this.#changed.until(() => this.signal.aborted || hasCapacity()).then(() => this.#throwIfFailed());
  }

  /**
   * Appends a value to a JSON stream, or text or bytes to another. Resolves with the qualified offset after it.
   * The promise may be ignored: `flush()`, `close()` and `signal` report a failure too.
   */
  append(value: T): Promise<string> {
    if (!this.#isOwnRequest()) return Promise.reject(ofOtherRequest());
    if (this.#state !== "open" && !this.signal.aborted) return Promise.reject(new TypeError("the writer has ended"));
    try {
      this.#throwIfFailed();
      if (this.#bufferedBytes >= this.#limits.maxBufferBytes) {
        throw new HoldfastError("buffer_full", "maxBufferBytes is reached; await writer.ready before each append");
      }
      const stored = this.#enqueue(dataOf(value, this.#isJson));
      this.#last = stored;
      return stored;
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
  close(reason: CloseReason = "complete"): Promise<Ending> {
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
    if (!this.#isOwnRequest()) return Promise.reject(ofOtherRequest());
    this.#state = "ending";
    return finish().finally(() => {
      this.#state = "ended";
      this.#keepAlive.stop();
      clearTimeout(this.#pause);
      this.#unlink();
    });
  }

  async #drain(): Promise<void> {
    if (!this.#isOwnRequest()) throw ofOtherRequest();
    const last = this.#unsent.at(-1);
    if (last && this.#client.intervalMs > 0) {
      this.#flushed = last;
      this.#sendBatches();
    }
    await this.#last?.catch(() => {});
    await this.#changed.until(() => !this.#isCreating);
  }

  async #create(options: CreateOptions): Promise<void> {
    this.#isCreating = true;
    const timeoutMs = requestTimeoutMs(this.#client.transport, (options.idleTimeoutSeconds ?? Infinity) * 1000);
    const call = { ...this.#call, timeoutMs };
    const needsMode = this.#isJson && !isJson(this.#contentType);
    const headers = { ...options.headers, ...(needsMode && { "stream-mode": "json" }) };
    await this.#stream.create(this.#contentType, { ...options, headers }, call).catch((error) => this.#fail(error));
    this.#isCreating = false;
    this.#keepAlive.restart();
    this.#advance();
  }

  #enqueue(data: Data): Promise<string> {
    // A batch that still waits in the outbox takes further appends.
    let batch = this.#unsent.at(-1) ?? this.#inFlight.at(-1)?.batch;
    if (!batch) this.#awaitedStreak = performance.now() - this.#acknowledgedAt < 1 ? this.#awaitedStreak + 1 : 0;
    if (!batch || batch.isSealed || batch.bytes + data.length > this.#limits.maxBatchBytes) {
      void RESOLVED.then(() => this.#sendBatches());
      batch = new Batch(this.#isJson);
      this.#unsent.push(batch);
    }
    const before = batch.bytes;
    const promise = batch.add(data);
    this.#bufferedBytes += batch.bytes - before + ENTRY_BYTES;
    return promise;
  }

  #advance(): void {
    this.#sendBatches();
    if (this.#error !== undefined && this.#bufferedBytes === 0) this.#keepAlive.stop();
    this.#changed.notify();
  }

  #sendBatches(): void {
    // Until the incarnation is known, a second batch could reach a recreated stream.
    const window = this.#stream.incarnation ? this.#limits.maxInFlight : 1;
    while (!this.#isCreating && this.#unsent.length > 0 && this.#inFlight.length < window) {
      // A batch that has a successor is full.
      if (this.#unsent.length === 1 && this.#shouldGather()) return;
      if (this.#client.intervalMs > 0) this.#startPause();
      const { id, epoch, seq, abandon } = this.#producer;
      const batch = this.#unsent.shift()!;
      const sent = { id, epoch, seq, abandon, batch, queuedAt: performance.now() };
      this.#producer.seq++;
      this.#inFlight.push(sent);
      this.#send(sent).catch((error: unknown) => {
        if (!sent.abandon.aborted) this.#fail(error, unknownOutcome("an append", error));
      });
    }
  }

  /** Whether the only unsent batch should wait for further appends. */
  #shouldGather(): boolean {
    const { outbox } = this.#client;
    const [oldest] = this.#inFlight;
    if (outbox) return oldest !== undefined && !outbox.mayOverlap(oldest.queuedAt);
    const isAwaited = this.#unsent[0] === this.#flushed || this.#awaitedStreak >= AWAITED_STREAK;
    return this.#pause !== undefined && !isAwaited;
  }

  #startPause(): void {
    clearTimeout(this.#pause);
    this.#pause = setTimeout(() => {
      this.#pause = undefined;
      this.#sendBatches();
    }, this.#client.intervalMs);
  }

  async #send(sent: Sent): Promise<void> {
    const signal = sent.abandon;
    const { transport, producers } = this.#client;
    const target = this.#stream;
    const own = {
      "content-type": this.#contentType,
      "stream-incarnation": target.incarnation,
      "stream-seq": sent.seq === 0 ? target.firstSeq : undefined,
    };
    const laterUrgency = this.#awaitedStreak >= AWAITED_STREAK ? "awaited" : undefined;
    const urgency = sent.seq === 0 ? "first" : laterUrgency;
    const transmit = (fields: () => Fields, onRetry: Call["onRetry"]) => {
      const write: Write = {
        target,
        method: "POST",
        headers: () => Object.assign(fields(), own),
        batch: sent.batch,
        urgency,
      };
      const { persistent, interruptible, session } = this.#call;
      const timeoutMs = requestTimeoutMs(transport, target.idleTimeoutMs);
      return target.send(write, { persistent, interruptible, session, signal, timeoutMs, onRetry });
    };
    for (;;) {
      const wasOldest = this.#inFlight[0] === sent;
      const { response, error } = await producers.send(target.path, sent, transmit);
      if (!wasOldest) await this.#changed.until(() => signal.aborted || this.#inFlight[0] === sent);
      if (signal.aborted) return;
      if (!error) return this.#acknowledge(sent, response);
      // The error of any other batch may only mean that it has overtaken its predecessor.
      if (wasOldest) return this.#recover(sent, error);
    }
  }

  #acknowledge({ batch }: Sent, response: Reply): void {
    this.#stream.observe(response);
    this.#stream.firstSeq = undefined;
    this.#inFlight.shift();
    this.#bufferedBytes -= batch.bytes + batch.count * ENTRY_BYTES;
    this.#acknowledgedAt = performance.now();
    this.#keepAlive.restart(this.#acknowledgedAt);
    const end = response.headers["stream-next-offset"]!;
    batch.resolve(batch.count > 1 ? offsetsBefore(end) : () => end);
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

  /** Rejects all later appends. Those in the buffer continue. */
  #refuse(error: unknown): void {
    // React Native aborts without a reason.
    this.#error ??= error ?? new Error("aborted");
    if (this.#bufferedBytes === 0) this.#keepAlive.stop();
    this.#failed.abort(error);
    this.#changed.notify();
  }

  #fail(error: unknown, ofSent = error): void {
    if (hasCode(ofSent, "outcome_unknown")) this.#stream.firstSeq = undefined;
    for (const batch of this.#abandonBatches()) batch.reject(ofSent);
    for (const batch of this.#unsent.splice(0)) batch.reject(error);
    this.#keepAlive.stop();
    this.#refuse(error);
  }

  #throwIfFailed(): void {
    if (this.#error !== undefined) throw this.#error;
  }
}
