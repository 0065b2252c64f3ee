// Writes the output of a source, such as a language model, to a stream that always ends.
import { JobResponse } from "./answer.js";
import { hasCode, unknownOutcome } from "./error.js";
import { appendMessage, FailResponse } from "./failure.js";
import { isStop } from "./interruption.js";
import { type HandlerContext, scopeOf } from "./job.js";
import { requestTimeoutMs } from "./keepalive.js";
import { type CreateOptions, type Ending, endingOf, Lifecycle } from "./lifecycle.js";
import { isJson } from "./message.js";
import { own } from "./ownership.js";
import { Pump, type Source } from "./source.js";
import type { Call } from "./transport.js";
import { abortable, afterAbort, GRACE_MS, onAbort, withGrace } from "./waiting.js";
import { Writer, type WriterOptions, type Writing } from "./writer.js";

export interface RespondOptions extends Omit<CreateOptions, "exclusive"> {
  /** Default: `text/plain`. */
  contentType?: string;
  /** The stream closes as `abandoned` when this client has been gone for this long. Default: 60, or 3,600 with `job`. `null`: never. */
  idleTimeoutSeconds?: number | null;
  /** Aborts the source, and closes the stream as `cancelled`; or as `abandoned` after a timeout, lost lease or shutdown. */
  signal?: AbortSignal;
  /** Called once the stream exists. */
  onCreated?: () => void;
  /** The context of the handler. A failure then leaves the stream open, and the retry of the job replaces the output. */
  job?: HandlerContext;
  /** With `job`: the most attempts of this response, after which it closes as `failed`. Default: 5. At most the subscription's `max_attempts`. */
  maxAttempts?: number;
}

/** One call of `respond()`. */
export interface Responding {
  client: Writing;
  name: string;
  options: RespondOptions;
  settings: Settings;
  pump: Pump;
  /** Its signal gives up all requests. */
  call: Call & { signal: AbortSignal };
}

type Settings = Omit<WriterOptions, "create"> & { contentType: string; create: CreateOptions };

/** A silent source learns of a stop button after this time. */
const KEEP_ALIVE_MS = 1000;

export function settingsOf(options: RespondOptions): Settings {
  const { contentType = "text/plain", idleTimeoutSeconds = options.job ? 3600 : 60, ttlSeconds, headers } = options;
  const create = { idleTimeoutSeconds, ttlSeconds, headers, exclusive: true };
  return { contentType, create, keepAliveMs: KEEP_ALIVE_MS };
}

export async function respond(client: Writing, name: string, source: Source<unknown>, options: RespondOptions): Promise<Ending> {
  const { transport } = client;
  const { job } = options;
  if (!job && options.maxAttempts !== undefined) throw new TypeError("maxAttempts needs the option job");
  const settings = settingsOf(options);
  const pump = new Pump(source, isJson(settings.contentType));
  const [aborted, givenUp] = [new AbortController(), new AbortController()];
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
  const responding = { client, name, options, settings, pump, call };
  let attempt: JobResponse | undefined;
  const run = async () => (job ? (attempt = new JobResponse(responding, job, aborted.signal)).run() : respondOnce(responding));
  const ended = run().finally(() => {
    for (const unlink of unlinks) unlink();
    pump.stop();
    givenUp.abort();
  });
  const result = withGrace(aborted.signal, (late) => abortable(ended, late).catch((error: unknown) => {
    // An interrupted attempt leaves its stream open, so it has no close whose outcome could be unknown.
    throw (late.aborted || isGivenUp) && (!job || isStop(options.signal)) ? unknownOutcome(`the close of ${name}`, error) : error;
  }));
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
      if (!explain || !(error instanceof FailResponse)) throw error;
      await explain(error);
      return await writer.close("failed");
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
