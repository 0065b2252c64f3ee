// One attempt of a response that belongs to a job. An attempt that fails leaves the stream open, and the job is
// retried. The next claims the stream with a higher rank, which fences the first append and the close of all earlier
// attempts. If one has appended, it discards the stream and creates it anew: that fences the rest, and tells readers to
// start over. The claim also has the number of the attempt, so the response counts its attempts however they end: see
// seq.ts.
import { cancelOwn } from "./cancel.js";
import { hasCode, HoldfastError, isAnonymousDenial, requirePositive } from "./error.js";
import { appendMessage, endingAfter, type FailResponse, failureIn, isPermanent } from "./failure.js";
import { incomplete } from "./finish_reasons.js";
import { isStop, isTimeout } from "./interruption.js";
import { type Job, Park, scopeOf } from "./job.js";
import { type Ending, endingOf, Lifecycle } from "./lifecycle.js";
import { isJson } from "./message.js";
import { claim, lastSeqOf, readLastSeq } from "./ownership.js";
import { reschedule } from "./reschedule.js";
import type { Responding } from "./responding.js";
import type { ResponseAttempt, Scope, Suspension } from "./scope.js";
import { claimSeqOf, fenceOf, lastAttemptOf, STAGES } from "./seq.js";
import type { ToolResult } from "./tool_results.js";
import type { Call } from "./transport.js";
import { abortable, backoffMs, GRACE_MS, sleep, throwIfAborted, timer } from "./waiting.js";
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

export class JobResponse implements ResponseAttempt {
  /**
   * It rises once the count of the response is known. The job's own count is a lower bound, which covers failures
   * without a stream, and a death between a discard and the next claim.
   */
  number: number;
  hasUnusableName = false;
  readonly #responding: Responding;
  /** Follows the signals of the job and of the caller. */
  readonly #aborted: AbortSignal;
  readonly #scope: Scope;
  readonly #maxAttempts: number;
  /** The job's own count has reached the subscription's `max_attempts`. */
  readonly #isLastDelivery: boolean;
  /** The latest claim that was sent. */
  #claimed: { stream: Lifecycle; seq: string } | undefined;
  /** The response has counted an earlier attempt, so its name is the same in each. */
  #hasCount = false;
  #isRunning = true;
  /** Another attempt would run a tool again. */
  #hasUsedTool = false;

  constructor(responding: Responding, job: Job, aborted: AbortSignal) {
    const { maxAttempts = MAX_ATTEMPTS } = responding.options;
    this.#responding = responding;
    this.#aborted = aborted;
    this.#scope = scopeOf(job);
    this.number = job.attempt;
    this.#maxAttempts = Math.min(Math.ceil(maxAttempts), this.#scope.origin.maxAttempts);
    this.#isLastDelivery = job.attempt >= this.#scope.origin.maxAttempts;
  }

  get isLast(): boolean {
    return this.number >= this.#maxAttempts || this.#hasUsedTool || this.#runsTool || this.#scope.hasSucceeded;
  }

  /** An interruption would leave the outcome of a tool unknown, so another attempt could repeat its effect. */
  get #runsTool(): boolean {
    const { options, pump, supervisor } = this.#responding;
    return !options.retryAfterTools && pump.tools.count > (supervisor?.guardedCalls() ?? 0);
  }

  async run(): Promise<Ending> {
    const { client, name, options, settings, call } = this.#responding;
    requirePositive({ maxAttempts: options.maxAttempts ?? MAX_ATTEMPTS });
    const { nextRank, address } = this.#scope.origin;
    const rank = nextRank();
    try {
      const acquired = await this.#acquire(rank);
      if (!(acquired instanceof Lifecycle)) {
        options.onCreated?.();
        return acquired;
      }
      // A death would now park the job, and no worker would close the response. Its own count already ends the
      // attempts.
      if (this.#isLastDelivery && this.#hasCount) {
        await reschedule(client.transport, address, { signal: this.#aborted });
      }
      return await this.#write(acquired);
    } catch (error) {
      if (!isStop(options.signal)) throw error;
      // A stop ends the response, whichever attempt owns it.
      return await cancelOwn(
        client.send,
        name,
        { contentType: settings.contentType, ttlSeconds: options.ttlSeconds },
        call,
      );
    } finally {
      this.#isRunning = false;
    }
  }

  hasEnded(): Promise<boolean> {
    const { client, name } = this.#responding;
    // Unlike a read, a keep-alive needs no further permission.
    return this.#findsClosed((call) => new Lifecycle(client.send, name).keepAlive(call));
  }

  async suspend(stage: Suspension): Promise<boolean> {
    // A later stage would fence the close of an attempt that may still end the response.
    const mayClose = this.#isRunning && (!this.#aborted.aborted || this.#hasFinalTimeout());
    // It would also hide the tool from the next attempt.
    if (!this.#claimed || mayClose || this.#hasUsedTool) return false;
    const { stream, seq } = this.#claimed;
    const next = STAGES[this.#runsTool ? "usedTool" : stage];
    return this.#findsClosed((call) => claim(stream, seq + next, call));
  }

  /**
   * Sends a request after `respond()` has returned, in bounded time. Other failures only cost a delay or an attempt.
   */
  async #findsClosed(send: (call: Call) => Promise<unknown>): Promise<boolean> {
    const expired = new AbortController();
    const limit = timer(GRACE_MS);
    void limit.promise.then(() => expired.abort());
    try {
      await send({ ...this.#responding.call, signal: expired.signal });
      return false;
    } catch (error) {
      return hasCode(error, "stream_closed");
    } finally {
      limit.cancel();
    }
  }

  /** Returns an empty stream that this attempt owns, or the ending of the response. */
  async #acquire(rank: string): Promise<Lifecycle | Ending> {
    let races = 0;
    for (;;) {
      if (!this.#hasFinalTimeout()) throwIfAborted(this.#aborted);
      try {
        const acquired = await this.#claim(rank);
        if (acquired) return acquired;
      } catch (error) {
        if (hasCode(error, "stream_seq_conflict")) {
          // After an abort, the job's own stage may overtake this claim.
          if (!this.#hasFinalTimeout()) throwIfAborted(this.#aborted);
          // A repeated webhook has the same claim, whose owner must not be fenced by a later stage.
          this.#claimed = undefined;
          if (fenceOf(lastSeqOf(error)) === fenceOf(rank)) throw this.#repeatedWake();
          // Only another attempt is sure to end the response.
          if (!lastAttemptOf(lastSeqOf(error))) throw this.#foreignStream();
          return this.#awaitEnding(error);
        }
        this.hasUnusableName ||= hasCode(error, "stream_gone");
        if (!hasCode(error, ...REPLACED) || races === RACES_MAX) throw error;
        races++;
        await sleep(backoffMs(0), this.#aborted);
        throwIfAborted(this.#aborted);
      }
    }
  }

  /**
   * A proxy may repeat a webhook whose receiver has crashed. Waiting would renew the lease, so no wake would follow.
   */
  #repeatedWake(): HoldfastError {
    const message = `${this.#responding.name} has another attempt of the same wake; a proxy may have repeated the webhook`;
    return new HoldfastError("stream_exists", message, { status: 409 });
  }

  #foreignStream(): HoldfastError {
    this.hasUnusableName = true;
    return new HoldfastError("stream_exists", `${this.#responding.name} belongs to another writer`, { status: 409 });
  }

  /** Returns nothing after it has discarded an earlier attempt. */
  async #claim(rank: string): Promise<Lifecycle | Ending | undefined> {
    const { client, name, options, settings, call } = this.#responding;
    const stream = new Lifecycle(client.send, name);
    try {
      const created = await this.#create(stream);
      if ("closeReason" in created) return created;
      const { tail, isSuitable } = created;
      // Without its offset, the data that a fork inherits cannot be told from its own.
      const sent = new Headers(settings.create.headers);
      const isOpenEndedFork = isSuitable && sent.has("stream-forked-from") && !sent.has("stream-fork-offset");
      const last = stream.isNew ? undefined : lastAttemptOf(await readLastSeq(stream, call));
      // A wrong name must not delete the application's data.
      if (stream.hasData(tail) && !isOpenEndedFork && !last) throw this.#foreignStream();
      // With its higher number, this claim would win.
      if (last?.rank === rank) throw this.#repeatedWake();
      // An attempt of higher rank rejects the claim, so its count does not matter.
      const count = last && last.rank < rank ? last.count : 0;
      this.number = Math.max(this.number, count + 1);
      this.#hasCount ||= count > 0;
      // The job may have spent its attempts before this call. The model then gets one.
      const isExhausted = last && this.number > this.#maxAttempts;
      this.#hasUsedTool = Boolean(last?.hasUsedTool) && !options.retryAfterTools;
      const seq = claimSeqOf(rank, this.number, this.#scope.origin.address);
      stream.closeSeq = seq + STAGES.close;
      this.#claimed = { stream, seq };
      // This attempt may die before its close, so it passes the stage on.
      const { headers } = await claim(stream, this.#hasUsedTool ? seq + STAGES.usedTool : seq, call);
      if ("stream-closed" in headers) return endingOf(headers);
      if (isExhausted || this.#hasUsedTool) {
        const reason = this.#hasUsedTool ? ", and another would repeat a tool" : "";
        return await this.#fail(stream, incomplete(`the last attempt of ${name} has not finished${reason}`));
      }
      if (isSuitable && !stream.hasData(headers["stream-next-offset"]!)) return stream;
      // Until the next claim, only the server can count this attempt.
      await this.#scope.origin.confirmDelivery();
      return await stream.request("DELETE", { "stream-discard": "true" }, call).then(
        () => undefined,
        (error: unknown) => {
          if (!hasCode(error, "stream_has_forks", "forbidden") && !isAnonymousDenial(error)) throw error;
          return this.#fail(stream, error);
        },
      );
    } catch (error) {
      if (hasCode(error, "stream_closed")) return endingOf(error.headers);
      throw error;
    }
  }

  /** `isSuitable` is false for a stream with other options, as after a deployment. */
  async #create(stream: Lifecycle): Promise<{ tail: string; isSuitable: boolean } | Ending> {
    const { options, settings, call } = this.#responding;
    try {
      return {
        tail: await stream.create(settings.contentType, { ...settings.create, exclusive: false }, call),
        isSuitable: true,
      };
    } catch (error) {
      if (hasCode(error, "stream_exists")) {
        // This reports a close, or obtains the incarnation.
        const { headers } = await stream.request("POST", { "stream-keep-alive": "true" }, call);
        return { tail: headers["stream-next-offset"]!, isSuitable: false };
      }
      if (!this.isLast || !(error instanceof HoldfastError) || !INVALID_CREATION.includes(error.status)) throw error;
      // Readers need an ending, although the requested stream cannot exist.
      const fields = {
        "stream-closed": "true",
        "stream-close-reason": "failed",
        "stream-ttl": options.ttlSeconds?.toString(),
      };
      const { headers } = await stream.request("PUT", { ...fields, "content-type": "text/plain" }, call);
      this.#scope.origin.onError(error);
      return endingOf(headers);
    }
  }

  async #write(stream: Lifecycle): Promise<Ending> {
    const { client, options, settings, pump, call, supervisor } = this.#responding;
    const writer = new Writer(client, stream, { ...settings, create: false, signal: call.signal }, call.session);
    let isWriting = false;
    let failure: FailResponse | undefined;
    const onTool = async (result: ToolResult) => {
      // The supervisor also keeps a protected result for the answer, so it precedes the option.
      if (this.#hasUsedTool || supervisor?.protects(result) || options.retryAfterTools) return;
      isWriting = true;
      await this.#recordTool(stream, writer);
      isWriting = false;
    };
    try {
      options.onCreated?.();
      await pump.copyTo(writer, onTool, supervisor?.approvedCalls).catch((error: unknown) => {
        failure = failureIn(error);
        if (!failure) throw error;
      });
      isWriting = true;
      if (failure) {
        await supervisor?.beforeFailure(failure, pump.hasOutput);
        await abortable(appendMessage(failure, writer, stream, settings.contentType), this.#aborted);
      }
      return endingAfter(failure, await abortable(writer.close(failure ? "failed" : "complete"), this.#aborted));
    } catch (error) {
      // A source may throw the same codes for streams of its own.
      const isOfWriter = isWriting || error === writer.signal.reason;
      const cause = hasCode(error, "outcome_unknown") ? error.cause : error;
      if (isOfWriter && hasCode(cause, ...LOST)) return this.#awaitEnding(cause);
      const wouldRecur = failure || error instanceof Park || isPermanent(error);
      const isFinal = this.#aborted.aborted ? this.#hasFinalTimeout() : this.isLast || wouldRecur;
      // Readers keep the output of a response that ends here.
      if (isFinal || isStop(options.signal)) await writer.release().catch(() => {});
      if (!isFinal) throw error;
      return this.#fail(stream, error);
    }
  }

  /** Makes this the last attempt, also if its process dies. */
  async #recordTool(stream: Lifecycle, writer: Writer): Promise<void> {
    const { settings, call, supervisor } = this.#responding;
    this.#hasUsedTool = true;
    // The claim would fence a first append that is in flight.
    await writer.flush();
    const hasAppended = stream.firstSeq === undefined;
    await claim(stream, this.#claimed!.seq + STAGES.usedTool, call).catch((error: unknown) => {
      throw stream.explain(error);
    });
    if (hasAppended) stream.firstSeq = undefined;
    if (supervisor?.finalMark && isJson(settings.contentType)) void writer.append(supervisor.finalMark);
  }

  /**
   * Waits for the attempt that has superseded this one. Returning could lose the question, and after a failure the
   * retry would preempt that attempt in turn. It never claims again: any rank wins between another's discard and its
   * claim.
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
        if (await this.#responding.supervisor?.isObsolete()) throw error;
      }
      transport.reportRetry(cause, performance.now() - startedAt);
    }
  }

  /** The ending of the current incarnation, if it has one. */
  async #poll(): Promise<Ending | undefined> {
    const { client, name, call } = this.#responding;
    const stream = new Lifecycle(client.send, name);
    const { response, error } = await client.transport.send(`${stream.path}&offset=now`, { ...call, persistent: true });
    if (!error) {
      return response.headers.has("stream-closed") ? endingOf(Object.fromEntries(response.headers)) : undefined;
    }
    if (!hasCode(error, "forbidden", "unauthorized")) throw error;
    // A keep-alive needs no permission to read. It is the second choice, because it postpones the idle timeout.
    await stream.keepAlive(call);
    return undefined;
  }

  /**
   * Ends the response, unless another attempt has taken it over. The job succeeds, so that the later messages of its
   * stream are handled.
   */
  async #fail(stream: Lifecycle, error: unknown): Promise<Ending> {
    // The stream may have data of an earlier attempt.
    stream.firstSeq = undefined;
    const { pump, call, supervisor } = this.#responding;
    await supervisor?.beforeFailure(error, pump.hasOutput);
    let ending: Ending;
    try {
      ending = await stream.close("failed", call);
    } catch (rejection) {
      if (!hasCode(rejection, ...LOST)) throw rejection;
      return this.#awaitEnding(rejection);
    }
    if (error instanceof Park && this.#scope.mayPark) throw error;
    this.#scope.origin.onError(error);
    return ending;
  }

  #hasFinalTimeout(): boolean {
    return this.isLast && isTimeout(this.#aborted.reason);
  }
}
