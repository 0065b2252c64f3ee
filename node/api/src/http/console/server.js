// Requests to the node that served this page, the token that they carry, and their errors in plain words.
import { capital, escapeBidi, pause } from "./page.js";

const TOKEN_KEY = "holdfast-token";
export const PERMISSIONS_PATH = "/cluster/permissions";
const TIMEOUT_MS = 20_000;
const PAUSES_MS = [300, 1000, 2000, 4000];

/** Dispatches `denied` after a 401 or 403, and `trouble` when requests start or stop being retried. */
export const events = new EventTarget();

/** The token is kept for this tab, until it is closed. */
export const hasToken = () => sessionStorage.getItem(TOKEN_KEY) !== null;

/** Keeps a token, or forgets it (`undefined`). */
export function setToken(token) {
  if (token === undefined) sessionStorage.removeItem(TOKEN_KEY);
  else sessionStorage.setItem(TOKEN_KEY, token);
}

/** A request that was refused, or got no answer (status 0). */
export class Refused extends Error {
  constructor(status, code, message, headers = new Headers()) {
    super(message);
    Object.assign(this, { status, code, headers });
  }

  /** Whether the same request may succeed later without any change. */
  get passes() {
    return this.status === 0 || this.status === 429 || this.status === 503;
  }
}

/** Errors whose own sentence is for programs. Others are shown as the node says them. */
const SENTENCES = {
  no_answer: "The node is unreachable.",
  no_answer_to_write: "The node is unreachable. The outcome is unknown: check the result before you retry.",
  stream_not_found: "Stream not found. It may have been deleted or may have expired.",
  stream_gone: "This stream has been deleted. Its data is retained only for its forks.",
  stream_closed: "This stream is closed and accepts no more appends.",
  stream_exists: "A stream with this name already exists with different properties.",
  incarnation_mismatch: "This stream has been deleted and recreated since it was opened.",
  bucket_not_found: "Bucket not found. It may have been deleted.",
  bucket_exists: "A bucket with this name already exists.",
  bucket_not_empty: "The bucket is not empty. Delete its streams first.",
  invalid_json: "Invalid JSON.",
  not_leader: "This node is not the stream's leader. Write from the leader's console; the Cluster page lists its address.",
  outcome_unknown: "The outcome is unknown: check the result before you retry.",
  no_leader: "No leader is available: an election is in progress, or a quorum is unreachable.",
  disk_full: "The node's disk is nearly full. Appends are rejected until space is freed.",
};

/** An error in plain words. */
export function inWords(error) {
  if (!(error instanceof Refused)) return `Console error: ${error.message}`;
  const sentence = SENTENCES[error.code] ?? capital(escapeBidi(error.message));
  return /[.!?]$/.test(sentence) ? sentence : `${sentence}.`;
}

/**
 * Sends a request once. `as` says how to read the response's body: `json`, `text` or `arrayBuffer`. `token` is sent instead of the
 * stored one.
 */
export async function send(method, path, options = {}) {
  const { body, as, signal, timeout = TIMEOUT_MS, accepts = [], token = sessionStorage.getItem(TOKEN_KEY) } = options;
  let { headers = {} } = options;
  if (token !== null) headers = { ...headers, authorization: `Bearer ${token}` };
  const signals = [AbortSignal.timeout(timeout), signal].filter(Boolean);
  const isRead = method === "GET" || method === "HEAD";
  try {
    // The page may only talk to its own node, so a redirected write would look like one that got no answer.
    const redirect = isRead ? "follow" : "manual";
    const response = await fetch(path, { method, headers, body, redirect, cache: "no-store", signal: AbortSignal.any(signals) });
    if (response.type === "opaqueredirect") throw new Refused(307, "not_leader", "this node is not the leader");
    if ([401, 403].includes(response.status) && path !== PERMISSIONS_PATH) events.dispatchEvent(new Event("denied"));
    if (!response.ok && !accepts.includes(response.status)) throw await refusal(response);
    const result = { status: response.status, headers: response.headers };
    if (as) result.body = await response[as]();
    else await response.body?.cancel();
    return result;
  } catch (error) {
    if (error instanceof Refused || signal?.aborted) throw error;
    throw new Refused(0, isRead ? "no_answer" : "no_answer_to_write", "the node is unreachable");
  }
}

async function refusal(response) {
  const text = await response.text();
  let error;
  try {
    ({ error } = JSON.parse(text));
  } catch {
    // The response to a HEAD has no body, and that of a proxy may have any.
  }
  const fallback = { 429: "a rate limit is exceeded", 503: "the node cannot serve this request now" }[response.status];
  const message = error?.message ?? fallback ?? `unexpected response: ${response.status} ${response.statusText}`.trim();
  return new Refused(response.status, error?.code, message, response.headers);
}

const troubles = new Map();

/** What requests wait for now, in words. */
export const trouble = () => troubles.values().next().value;

function setTrouble(request, text) {
  if (text === troubles.get(request)) return;
  if (text) troubles.set(request, text);
  else troubles.delete(request);
  events.dispatchEvent(new Event("trouble"));
}

/**
 * A path with the parameters that are defined. A space becomes `%20`, because the node may read `+` as a plus sign.
 * @param {string} path
 * @param {Record<string, string | number | boolean | undefined>} query
 */
export function withQuery(path, query) {
  const parameters = new URLSearchParams(Object.entries(query).filter(([, value]) => value !== undefined));
  return parameters.size ? `${path}?${String(parameters).replaceAll("+", "%20")}` : path;
}

let isLocal = false;
/** Aborts the reads that wait for a quorum. */
let linearizableReads = new AbortController();

/**
 * Switches `read` between the node's default consistency and its own replica.
 * @param {boolean} wanted
 */
export function readLocally(wanted) {
  isLocal = wanted;
  if (!wanted) return;
  linearizableReads.abort();
  linearizableReads = new AbortController();
}

/**
 * Like `get`, for streams and listings. Falls back to the node's replica while there is no quorum.
 * @param {string} path
 * @param {Record<string, string | number | boolean | undefined>} query
 * @param {{signal: AbortSignal}} options Those of `get`.
 */
export async function read(path, query, options) {
  for (;;) {
    const url = withQuery(path, { ...query, consistency: isLocal ? "local" : undefined });
    const signal = isLocal ? options.signal : AbortSignal.any([options.signal, linearizableReads.signal]);
    try {
      const response = await get(url, { ...options, signal });
      options.signal.throwIfAborted();
      return response;
    } catch (error) {
      if (options.signal.aborted || !signal.aborted) throw error;
    }
  }
}

/**
 * Reads (GET, or HEAD), and tries again for as long as the node is away or overloaded.
 * With `waits`, the node answers only when there is news.
 */
export async function get(path, { method = "GET", waits = false, ...options } = {}) {
  const request = Symbol(path);
  try {
    for (let attempt = 0; ; attempt++) {
      try {
        return await send(method, path, options);
      } catch (error) {
        if (!(error instanceof Refused && error.passes)) throw error;
        setTrouble(request, inWords(error));
        const asked_ms = 1000 * Number(error.headers.get("retry-after"));
        await pause(asked_ms || PAUSES_MS[Math.min(attempt, PAUSES_MS.length - 1)], options.signal);
        if (waits) {
          // The answer to the next attempt would tell too late that the node is back.
          await get("/healthz", { signal: options.signal });
          setTrouble(request, undefined);
        }
      }
    }
  } finally {
    setTrouble(request, undefined);
  }
}
