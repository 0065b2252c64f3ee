// One attempt of a response that belongs to a job. An attempt that fails leaves the stream open, and the job is retried.
// The next claims the stream with a higher rank, which fences the first append and the close of all earlier attempts.
// If one has appended, it discards the stream and creates it anew: that fences the rest, and tells readers to start over.
import { cancel } from "./cancel.js";
import { hasCode, HoldfastError, requirePositive, unsupported } from "./error.js";
import { isStop, isTimeout } from "./interruption.js";
import { type HandlerContext, Park, type Scope, scopeOf } from "./job.js";
import { type Ending, endingOf, Lifecycle } from "./lifecycle.js";
import { belongsToAttempt, claim, isOfSameWake } from "./ownership.js";
import type { Responding } from "./respond.js";
import { abortable, backoffMs, sleep, throwIfAborted } from "./waiting.js";
import { Writer } from "./writer.js";

const MAX_ATTEMPTS = 5;
/** How often a superseded attempt checks whether the response has ended. */
const POLL_MS = 1000;
/** A missing stream is usually a race with another attempt, but may be the source of a fork. */
const RACES_MAX = 5;
/** The statuses for invalid options, or a fork of missing data. */
const INVALID_CREATION = [400, 404, 409, 410, 412];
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
      if (acquired instanceof Lifecycle) return await this.#write(acquired);
      options.onCreated?.();
      return acquired;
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
    for (let races = 0; ;) {
      if (!this.#hasFinalTimeout()) throwIfAborted(this.#aborted);
      try {
        const acquired = await this.#claim(rank);
        if (acquired) return acquired;
      } catch (error) {
        if (hasCode(error, "stream_seq_conflict")) {
          // A proxy may repeat a webhook whose receiver has crashed. Waiting renews the lease, so no wake would follow.
          if (!isOfSameWake(error, rank)) return this.#awaitEnding(error);
          const message = `${this.#responding.name} has another attempt of the same wake; a proxy may have repeated the webhook`;
          throw new HoldfastError("stream_exists", message, { status: 409 });
        }
        if (!hasCode(error, ...REPLACED) || ++races > RACES_MAX) throw error;
        await sleep(backoffMs(0), this.#aborted);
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
      const created = await this.#create(stream);
      if ("closeReason" in created) return created;
      const { tail, isSuitable } = created;
      // Without its offset, the data that a fork inherits cannot be told from its own.
      const sent = new Headers(settings.create.headers);
      const isOpenEndedFork = isSuitable && sent.has("stream-forked-from") && !sent.has("stream-fork-offset");
      // A wrong name must not delete the application's data.
      if (stream.hasData(tail) && !isOpenEndedFork && !(await belongsToAttempt(stream, call))) throw stream.taken();
      // The job may have spent its attempts before this call, for example during an upgrade. The model then gets one.
      const isExhausted = this.#attemptsLeft < 0 && (await belongsToAttempt(stream, call));
      const headers = (await claim(stream, rank, call))?.headers;
      if (!headers) throw unsupported("the option job", "0.5.0");
      if ("stream-closed" in headers) return endingOf(headers);
      if (isExhausted) {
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

  /** `isSuitable` is false for a stream with other options, as after a deployment. */
  async #create(stream: Lifecycle): Promise<{ tail: string; isSuitable: boolean } | Ending> {
    const { options, settings, call } = this.#responding;
    try {
      return { tail: await stream.create(settings.contentType, { ...settings.create, exclusive: false }, call), isSuitable: true };
    } catch (error) {
      if (hasCode(error, "stream_exists")) {
        // This reports a close, or obtains the incarnation.
        const { headers } = await stream.request("POST", { "stream-keep-alive": "true" }, call);
        return { tail: headers["stream-next-offset"]!, isSuitable: false };
      }
      if (this.#attemptsLeft > 0 || !(error instanceof HoldfastError) || !INVALID_CREATION.includes(error.status)) throw error;
      // Readers need an ending, although the requested stream cannot exist.
      const fields = { "stream-closed": "true", "stream-close-reason": "failed", "stream-ttl": options.ttlSeconds?.toString() };
      const { headers } = await stream.request("PUT", { ...fields, "content-type": "text/plain" }, call);
      this.#scope.onError(error);
      return endingOf(headers);
    }
  }

  async #write(stream: Lifecycle): Promise<Ending> {
    const { client, options, settings, pump, call } = this.#responding;
    const writer = new Writer(client, stream, { ...settings, create: false, signal: call.signal }, call.session);
    let isCopied = false;
    try {
      options.onCreated?.();
      await pump.copyTo(writer);
      isCopied = true;
      return await abortable(writer.close(), this.#aborted);
    } catch (error) {
      // A source may throw the same codes for streams of its own.
      const isOfWriter = isCopied || error === writer.signal.reason;
      const cause = hasCode(error, "outcome_unknown") ? error.cause : error;
      if (isOfWriter && hasCode(cause, ...LOST)) return this.#awaitEnding(cause);
      const isFinal = this.#aborted.aborted ? this.#hasFinalTimeout() : this.#attemptsLeft <= 0 || error instanceof Park;
      // Readers keep the output of a response that ends here.
      if (isFinal || isStop(options.signal)) await writer.release().catch(() => {});
      if (!isFinal) throw error;
      return this.#fail(stream, error).catch((rejection: unknown) => {
        if (!hasCode(rejection, ...LOST)) throw rejection;
        return this.#awaitEnding(rejection);
      });
    }
  }

  /**
   * Waits for the attempt that has superseded this one. Returning could lose the question, and after a failure the retry
   * would preempt that attempt in turn. It never claims again: any rank wins between another's discard and its claim.
   */
  async #awaitEnding(cause: HoldfastError): Promise<Ending> {
    if (cause.code === "stream_closed") return endingOf(cause.headers);
    const { transport } = this.#responding.client;
    const startedAt = performance.now();
    for (let foundAt = startedAt; ;) {
      await sleep(POLL_MS, this.#aborted);
      throwIfAborted(this.#aborted);
      try {
        const ending = await this.#poll();
        if (ending) return ending;
        foundAt = performance.now();
      } catch (error) {
        if (hasCode(error, "stream_closed")) return endingOf(error.headers);
        // An attempt recreates the stream at once, so after this time there is none.
        if (!hasCode(error, "stream_not_found") || performance.now() - foundAt > transport.timeoutMs) throw error;
      }
      transport.reportRetry(cause, performance.now() - startedAt);
    }
  }

  /** The ending of the current incarnation, if it has one. */
  async #poll(): Promise<Ending | undefined> {
    const { client, name, call } = this.#responding;
    const stream = new Lifecycle(client.send, name);
    const { response, error } = await client.transport.send(`${stream.path}&offset=now`, { ...call, persistent: true });
    if (!error) return response.headers.has("stream-closed") ? endingOf(Object.fromEntries(response.headers)) : undefined;
    if (!hasCode(error, "forbidden", "unauthorized")) throw error;
    // A keep-alive needs no permission to read. It is the second choice, because it postpones the idle timeout.
    await stream.keepAlive(call);
    return undefined;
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
  return hasCode(error, "unauthorized") && !error.headers["www-authenticate"]?.includes("invalid_token");
}
