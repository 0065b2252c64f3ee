// Writes the output of a source, such as a language model, to a stream that always ends.
import { JobResponse } from "./answer.js";
import { hasCode, unknownOutcome } from "./error.js";
import { appendMessage, endingAfter, type FailResponse, failureIn } from "./failure.js";
import { isStop } from "./interruption.js";
import { scopeOf } from "./job.js";
import { requestTimeoutMs } from "./keepalive.js";
import { type Ending, endingOf, Lifecycle } from "./lifecycle.js";
import { isJson } from "./message.js";
import { own } from "./ownership.js";
import { type Responding, type RespondOptions, settingsOf, type Supervisor } from "./responding.js";
import { Pump, type Source } from "./source.js";
import { abortable, afterAbort, GRACE_MS, onAbort, withGrace } from "./waiting.js";
import { Writer, type Writing } from "./writer.js";

export async function respond(
  client: Writing,
  name: string,
  source: Source<unknown>,
  options: RespondOptions,
  supervisor?: Supervisor,
): Promise<Ending> {
  const { transport } = client;
  const { job } = options;
  if (!job && options.maxAttempts !== undefined) throw new TypeError("maxAttempts needs the option job");
  const settings = settingsOf(options);
  const pump = new Pump(source, isJson(settings.contentType));
  const aborted = new AbortController();
  const givenUp = new AbortController();
  let isGivenUp = false;
  const unlinks = [
    onAbort(options.signal, (reason) => aborted.abort(reason)),
    onAbort(job?.signal, (reason) => aborted.abort(reason)),
    onAbort(aborted.signal, (reason) => pump.stop(reason)),
    // The close outlasts the call, so that a stop during a failover still reaches the readers.
    afterAbort(aborted.signal, GRACE_MS + transport.retryMs, (reason) => {
      isGivenUp = true;
      givenUp.abort(reason);
    }),
  ];
  const timeoutMs = requestTimeoutMs(transport, (settings.create.idleTimeoutSeconds ?? Infinity) * 1000);
  const call = { interruptible: true, session: transport.session, signal: givenUp.signal, timeoutMs };
  const responding = { client, name, options, settings, pump, call, supervisor };
  let attempt: JobResponse | undefined;
  const run = async () => {
    if (!job) return respondOnce(responding);
    attempt = new JobResponse(responding, job, aborted.signal);
    return attempt.run();
  };
  const ended = run().finally(() => {
    for (const unlink of unlinks) unlink();
    pump.stop();
    givenUp.abort();
  });
  const result = withGrace(aborted.signal, (late) =>
    abortable(ended, late).catch((error: unknown) => {
      // An interrupted attempt leaves its stream open, so it has no close whose outcome could be unknown.
      throw (late.aborted || isGivenUp) && (!job || isStop(options.signal))
        ? unknownOutcome(`the close of ${name}`, error)
        : error;
    }),
  );
  return job && attempt ? scopeOf(job).track(name, attempt, result) : result;
}

async function respondOnce({ client, name, options, settings, pump, call }: Responding): Promise<Ending> {
  const stream = new Lifecycle(client.send, name);
  const stopped = await own(stream, settings.contentType, settings.create, call);
  if (stopped) {
    options.onCreated?.();
    return stopped;
  }
  const writer = new Writer(client, stream, { ...settings, create: false, signal: call.signal }, call.session);
  return deliver(pump, writer, options, (failure) => appendMessage(failure, writer, stream, settings.contentType));
}

/** Copies the source to a stream that exists, and closes it with the reason for which the copy has ended. */
export async function deliver(
  pump: Pump,
  writer: Writer,
  { signal, onCreated }: RespondOptions,
  explain?: (failure: FailResponse) => Promise<void>,
): Promise<Ending> {
  try {
    onCreated?.();
    try {
      await pump.copyTo(writer);
    } catch (error) {
      const failure = failureIn(error);
      if (!explain || !failure) throw error;
      await explain(failure);
      return endingAfter(failure, await writer.close("failed"));
    }
    return await writer.close();
  } catch (error) {
    if (signal?.aborted && !writer.signal.aborted) return writer.close(isStop(signal) ? "cancelled" : "abandoned");
    const closed = [error, (error as Error | undefined)?.cause].find((cause) => hasCode(cause, "stream_closed"));
    // If this fails too, the idle timeout ends the stream.
    const ending = await writer.close("failed").catch(() => closed && endingOf(closed.headers));
    if (!closed || !ending || ending.closeReason === "abandoned" || ending.closeReason === "failed") throw error;
    // A stop button may close the stream without a reason.
    return { ...ending, closeReason: "cancelled" };
  }
}
