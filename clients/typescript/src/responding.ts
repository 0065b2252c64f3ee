// The options and the state of one call of `respond()`, with or without a job.
import type { Job } from "./job.js";
import type { CreateOptions } from "./lifecycle.js";
import type { Pump } from "./source.js";
import type { ToolResult } from "./tool_results.js";
import type { Call } from "./transport.js";
import type { WriterOptions, Writing } from "./writer.js";

export interface RespondOptions extends Omit<CreateOptions, "exclusive"> {
  /** Default: `text/plain`. */
  contentType?: string;
  /**
   * The stream closes as `abandoned` when this client has been gone for this long. Default: 60, or 3,600 with `job`.
   * `null`: never.
   */
  idleTimeoutSeconds?: number | null;
  /**
   * Aborts the source, and closes the stream as `cancelled`; or as `abandoned` after a timeout, lost lease or shutdown.
   */
  signal?: AbortSignal;
  /** Called once the stream exists. */
  onCreated?: () => void;
  /**
   * The context of the handler. A failure then leaves the stream open, and the retry of the job replaces the output.
   */
  job?: Job;
  /**
   * With `job`: the most attempts of this response, after which it closes as `failed`. Default: 5. At most the
   * subscription's `max_attempts`.
   */
  maxAttempts?: number;
  /** With `job`: another attempt may follow although a tool has finished. Set it if all tools are idempotent. */
  retryAfterTools?: boolean;
}

/** What the worker of a chat adds to the attempts of a response. */
export interface Supervisor {
  /** Whether another attempt would get this result without running the tool. */
  protects(result: ToolResult): boolean;
  /** The calls that the source runs because a user has approved them. */
  approvedCalls: string[];
  /** The number of unfinished tools that another attempt may safely call again. */
  guardedCalls(): number;
  /** Precedes the close as `failed`. */
  beforeFailure(error: unknown, hasOutput: boolean): Promise<void>;
  /** Whether the stream is missing because the response is no longer needed. */
  isObsolete(): Promise<boolean>;
  /** Appended to a JSON response once no attempt can replace it. */
  finalMark?: unknown;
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
  supervisor?: Supervisor;
}

type Settings = Omit<WriterOptions, "create"> & { contentType: string; create: CreateOptions };

/** A silent source learns of a stop button after this time. */
const KEEP_ALIVE_MS = 1000;

export function settingsOf(options: RespondOptions): Settings {
  const { contentType = "text/plain", idleTimeoutSeconds = options.job ? 3600 : 60, ttlSeconds, headers } = options;
  const create = { idleTimeoutSeconds, ttlSeconds, headers, exclusive: true };
  return { contentType, create, keepAliveMs: KEEP_ALIVE_MS };
}
