// Keeps the stream of a silent writer open, and notices when another client closes or deletes it.
import { DELETED, hasCode, HoldfastError } from "./error.js";
import { Lifecycle } from "./lifecycle.js";
import { isProxyPage, outcomeOf } from "./retry.js";
import type { Call, Transport } from "./transport.js";

/** Leaves time to try other nodes. */
const KEEP_ALIVES_PER_TIMEOUT = 4;
const INTERVAL_MAX_MS = 3_600_000;
/** The shortest idle timeout that a stream can have. */
const IDLE_TIMEOUT_MIN_MS = 1000;

/** The timeout of a request to a stream, whose idle timeout runs while a lost response is awaited. */
export function requestTimeoutMs(transport: Transport, idleTimeoutMs: number): number {
  return Math.min(transport.timeoutMs, Math.max(1000, idleTimeoutMs / KEEP_ALIVES_PER_TIMEOUT) || Infinity);
}

export class KeepAlive {
  readonly #transport: Transport;
  readonly #stream: Lifecycle;
  readonly #call: Call;
  readonly #maxIntervalMs: number;
  readonly #onEnd: (error: HoldfastError) => void;
  readonly #stopped = new AbortController();
  #hasAsked = false;
  #activeAt = performance.now();
  #confirmedAt = this.#activeAt;
  /** Present also while a keep-alive is in flight. */
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(
    transport: Transport,
    stream: Lifecycle,
    call: Call,
    maxIntervalMs: number,
    onEnd: (error: HoldfastError) => void,
  ) {
    this.#transport = transport;
    this.#stream = stream;
    this.#call = { ...call, signal: this.#stopped.signal };
    this.#maxIntervalMs = maxIntervalMs;
    this.#onEnd = onEnd;
  }

  /** Counts the silence from this time. A running timer is left alone, because this is called for every token. */
  restart(now = performance.now()): void {
    this.#activeAt = now;
    this.#confirmedAt = now;
    if (this.#timer === undefined) this.#schedule();
  }

  stop(): void {
    clearTimeout(this.#timer);
    this.#stopped.abort();
  }

  /** A writer that has neither created its stream nor appended does not know the idle timeout. */
  get #mustAsk(): boolean {
    return !this.#stream.incarnation && !this.#hasAsked;
  }

  get #intervalMs(): number {
    const idleTimeoutMs = this.#mustAsk ? IDLE_TIMEOUT_MIN_MS : this.#stream.idleTimeoutMs;
    return Math.min(this.#maxIntervalMs, idleTimeoutMs / KEEP_ALIVES_PER_TIMEOUT);
  }

  #schedule(): void {
    this.#timer = undefined;
    if (this.#intervalMs === Infinity || this.#stopped.signal.aborted) return;
    const restMs = () => Math.max(0, this.#activeAt + this.#intervalMs - performance.now());
    const onTimer = () => {
      if (restMs() > 1) this.#schedule();
      else void this.#send();
    };
    this.#timer = setTimeout(onTimer, Math.min(restMs(), INTERVAL_MAX_MS));
    // A process that has nothing else to do may exit.
    (this.#timer as { unref?: () => void }).unref?.();
  }

  async #send(): Promise<void> {
    // The question neither binds the writer to an incarnation nor fails it: its stream may be created later.
    const stream = this.#mustAsk ? new Lifecycle(this.#stream.send, this.#stream.name) : this.#stream;
    const timeoutMs = requestTimeoutMs(this.#transport, stream.idleTimeoutMs);
    try {
      await stream.keepAlive({ ...this.#call, retryMs: this.#intervalMs, timeoutMs });
      if (this.#mustAsk) this.#stream.idleTimeoutMs = stream.idleTimeoutMs;
      this.#hasAsked = true;
      this.#confirmedAt = performance.now();
    } catch (error) {
      if (!(error instanceof HoldfastError)) return;
      this.#hasAsked ||= outcomeOf(error) === "permanent" && !isProxyPage(error);
      const isFinal: boolean = hasCode(error, "stream_closed", "user_changed", ...DELETED);
      if (!isFinal) this.#transport.reportRetry(error, performance.now() - this.#confirmedAt);
      else if (stream === this.#stream) this.#onEnd(error);
    } finally {
      this.#activeAt = performance.now();
      this.#schedule();
    }
  }
}
