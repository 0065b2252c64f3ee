// One attempt of a response that belongs to a job. An attempt that fails leaves the stream open, and the job is retried.
// The next claims the stream with a higher rank, which fences the first append and the close of all earlier attempts.
// If one has appended, it discards the stream and creates it anew: that fences the rest, and tells readers to start over.
import { cancel } from "./cancel.js";
import { hasCode, HoldfastError, requirePositive, unsupported } from "./error.js";
import { isStop, isTimeout } from "./interruption.js";
import { type HandlerContext, Park, type Scope, scopeOf } from "./job.js";
import { type Ending, endingOf, Lifecycle } from "./lifecycle.js";
import { claim } from "./ownership.js";
import type { Responding } from "./respond.js";
import { abortable, backoffMs, sleep, throwIfAborted } from "./waiting.js";
import { Writer } from "./writer.js";

const MAX_ATTEMPTS = 5;
/** How often a superseded attempt checks whether the response has ended. */
const POLL_MS = 1000;
/** A missing stream is usually a race with another attempt, but may be the source of a fork. */
const RACES_MAX = 5;
const REPLACED = ["stream_not_found", "incarnation_mismatch"];
/** What a writer gets once another client has closed, claimed or discarded its stream. */
const LOST = ["stream_closed", "stream_exists", ...REPLACED];

export class JobResponse {
  readonly #responding: Responding;
  /** Follows the signals of the job and of the caller. */
  readonly #aborted: AbortSignal;
  readonly #scope: Scope;
  /** 0 in the last attempt, and negative if that has crashed. */
  readonly #attemptsLeft: number;

  constructor(responding: Responding, job: HandlerContext, aborted: AbortSignal) {
    const { maxAttempts = MAX_ATTEMPTS } = responding.options;
    requirePositive({ maxAttempts });
    this.#responding = responding;
    this.#aborted = aborted;
    this.#scope = scopeOf(job);
    this.#attemptsLeft = Math.min(Math.ceil(maxAttempts), this.#scope.maxAttempts) - job.attempt;
  }

  async run(): Promise<Ending> {
    const { client, name, options, settings, call } = this.#responding;
    const rank = this.#scope.nextRank();
    if (!rank) throw unsupported("the option job", "0.5.0");
    const isLast = this.#attemptsLeft <= 0;
    if (isLast) this.#scope.lastAttempts++;
    try {
      const acquired = await this.#acquire(rank);
      options.onCreated?.();
      return acquired instanceof Lifecycle ? await this.#write(acquired, rank) : acquired;
    } catch (error) {
      if (!isStop(options.signal)) throw error;
      // A stop ends the response, whichever attempt owns it.
      return await cancel(client.send, name, { contentType: settings.contentType, ttlSeconds: options.ttlSeconds }, call);
    } finally {
      if (isLast) this.#scope.lastAttempts--;
    }
  }

  /** Returns an empty stream that this attempt owns, or the ending of the response. */
  async #acquire(rank: string): Promise<Lifecycle | Ending> {
    const startedAt = performance.now();
    for (let races = 0; ;) {
      if (!this.#hasFinalTimeout()) throwIfAborted(this.#aborted);
      try {
        const acquired = await this.#claim(rank);
        if (acquired) return acquired;
      } catch (error) {
        if (!hasCode(error, "stream_seq_conflict", ...REPLACED) || (error.status !== 409 && ++races > RACES_MAX)) throw error;
        // A duplicate job has a higher rank. If this one failed, its retry would preempt that, and so on in turn.
        this.#responding.client.transport.reportRetry(error, performance.now() - startedAt);
        await sleep(error.status === 409 ? POLL_MS : backoffMs(0), this.#aborted);
        throwIfAborted(this.#aborted);
      }
    }
  }

  /** Returns nothing after it has discarded an earlier attempt. */
  async #claim(rank: string): Promise<Lifecycle | Ending | undefined> {
    const { client, name, settings, call } = this.#responding;
    const stream = new Lifecycle(client.send, name);
    stream.closeSeq = `${rank}-`;
    try {
      const create = { ...settings.create, exclusive: false };
      const isSuitable = await stream.create(settings.contentType, create, call).then(() => true, async (error: unknown) => {
        if (!hasCode(error, "stream_exists")) throw error;
        // It is closed, or has other options, as after a deployment. This reports the first, or obtains the incarnation.
        await stream.keepAlive(call);
        return false;
      });
      const headers = (await claim(stream, rank, call))?.headers;
      if (!headers) throw unsupported("the option job", "0.5.0");
      if ("stream-closed" in headers) return endingOf(headers);
      if (this.#attemptsLeft < 0) {
        return await this.#fail(stream, new HoldfastError("response_incomplete", `the last attempt of ${name} has not finished`));
      }
      if (isSuitable && !stream.hasData(headers["stream-next-offset"]!)) return stream;
      return await stream.request("DELETE", { "stream-discard": "true" }, call).then(() => undefined, (error: unknown) => {
        if (!hasCode(error, "stream_has_forks", "forbidden") && !isAnonymousDenial(error)) throw error;
        return this.#fail(stream, error);
      });
    } catch (error) {
      if (hasCode(error, "stream_closed")) return endingOf(error.headers);
      throw error;
    }
  }

  async #write(stream: Lifecycle, rank: string): Promise<Ending> {
    const { client, options, settings, pump, call } = this.#responding;
    const writer = new Writer(client, stream, { ...settings, create: false, signal: call.signal }, call.session);
    let isCopied = false;
    try {
      await pump.copyTo(writer);
      isCopied = true;
      return await abortable(writer.close(), this.#aborted);
    } catch (error) {
      // A source may throw the same codes for streams of its own.
      const isOfWriter = isCopied || error === writer.signal.reason;
      const cause = hasCode(error, "outcome_unknown") ? error.cause : error;
      if (isOfWriter && hasCode(cause, ...LOST)) return this.#awaitEnding(rank, cause);
      const isFinal = this.#aborted.aborted ? this.#hasFinalTimeout() : this.#attemptsLeft === 0 || error instanceof Park;
      // Readers keep the output of a response that ends here.
      if (isFinal || isStop(options.signal)) await writer.release().catch(() => {});
      if (!isFinal) throw error;
      return this.#fail(stream, error).catch((rejection: unknown) => {
        if (!hasCode(rejection, ...LOST)) throw rejection;
        return this.#awaitEnding(rank, rejection);
      });
    }
  }

  /** The job must not be acknowledged before its response has ended, although another attempt writes that. */
  async #awaitEnding(rank: string, cause: HoldfastError): Promise<Ending> {
    if (cause.code === "stream_closed") return endingOf(cause.headers);
    // The other attempt needs time to recreate the stream.
    await sleep(POLL_MS, this.#aborted);
    const acquired = await this.#acquire(rank);
    if (!(acquired instanceof Lifecycle)) return acquired;
    // There is no other attempt, and the source is spent.
    if (this.#attemptsLeft > 0) throw cause;
    return this.#fail(acquired, cause);
  }

  /** Ends the response. The job succeeds, so that the later messages of its stream are handled. */
  async #fail(stream: Lifecycle, error: unknown): Promise<Ending> {
    // The stream may have data of an earlier attempt.
    stream.firstSeq = undefined;
    const ending = await stream.close("failed", this.#responding.call);
    if (error instanceof Park) throw error;
    this.#scope.onError(error);
    return ending;
  }

  #hasFinalTimeout(): boolean {
    return this.#attemptsLeft <= 0 && isTimeout(this.#aborted.reason);
  }
}

/** A client without an access token gets 401 for a missing permission. */
function isAnonymousDenial(error: unknown): boolean {
  return hasCode(error, "unauthorized") && "permission" in (error.json as { error: object }).error;
}
