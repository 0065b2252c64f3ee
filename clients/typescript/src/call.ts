// The settings of a request across its attempts, and the result of one.
import type { HoldfastError } from "./error.js";
import type { Session, Token } from "./token.js";
import type { Signal } from "./waiting.js";

export interface Call {
  timeoutMs?: number;
  retryMs?: number;
  onRetry?: (error: HoldfastError) => void;
  init?: RequestInit;
  /** The body. It makes POST the default method. */
  json?: object;
  /** Overrides what the method and the headers imply. */
  idempotent?: boolean;
  /** The request needs no access token. */
  anonymous?: boolean;
  /** While the token function fails, it is sent with the last access token. */
  usesLastToken?: boolean;
  /** It is retried also after a proxy's page, and by default without limit. */
  persistent?: boolean;
  /** An attempt ends when another request finds its node unresponsive, or the token is reset. */
  interruptible?: boolean;
  /** It is sent only for the user of this session. */
  session?: Session;
  /** Changes the request before each attempt. */
  amend?: (request: RequestInit & { headers: Headers }, accessToken: string | undefined) => void;
  /** Gets the lines of a successful NDJSON response, whose body is then consumed. */
  onLine?: (line: string, origin: Origin) => void;
  signal?: Signal | null;
  /** Ends the retries in place of `signal`, but lets an attempt finish. */
  retrySignal?: AbortSignal;
}

/** Where an attempt went, and with which access token. */
export interface Origin {
  node?: number;
  token?: Token;
  /** The node serves other streams, so its other requests should continue. */
  isNodeServing?: boolean;
}

/** The end of an attempt. After an error status, it has both a response and an error. */
export type Result<R = Response> = Origin &
  ({ response: R; error?: undefined } | { response?: R; error: HoldfastError });
