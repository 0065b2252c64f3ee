// Makes one attempt at a write, through the dispatcher of undici where that is possible. A page that only reads does
// not import this.
import type { Attempt } from "./attempt.js";
import type { Call, Result } from "./call.js";
import { unreachable } from "./diagnosis.js";
import { Exchange, needsFetch, type NodeHttp, nodeHttp, plainHeaders } from "./dispatcher.js";
import { Lines } from "./lines.js";
import { headersOf, type PlainRequest, type Reply } from "./plain.js";
import type { AttemptCall, Sender, Sent } from "./sender.js";
import { throwIfAborted } from "./waiting.js";

const hasLines = (contentType: string | null | undefined) => contentType?.startsWith("application/x-ndjson");

/** It has no state of its own. */
export class WriteSender {
  readonly #sender: Sender;

  constructor({ sender }: { sender: Sender }) {
    this.#sender = sender;
  }

  /** Whether the next write goes through `fetch`. */
  get writesWithFetch(): boolean {
    return !this.#dispatcher();
  }

  /** For a write whose headers are all the protocol's. It bypasses `fetch` where the result is the same. */
  attemptWrite(path: string, request: PlainRequest, call: Call): Promise<Result<Reply>> {
    const loading = this.#sender.load();
    if (loading) return loading.then(() => this.attemptWrite(path, request, call));
    const dispatcher = this.#dispatcher();
    return dispatcher ? this.#dispatchWrite(dispatcher, path, request, call) : this.fetchWrite(path, request, call);
  }

  /** For any write. */
  async fetchWrite(path: string, request: PlainRequest, call: Call): Promise<Result<Reply>> {
    const { onLine } = call;
    const receive: AttemptCall["receive"] = (head, attempt, idleMs, origin) => {
      if (!onLine || !head.ok || !hasLines(head.headers.get("content-type"))) return undefined;
      return receiveLines(head, attempt, idleMs, new Lines((line) => onLine(line, origin)));
    };
    const init = { ...request, headers: headersOf(request.headers) };
    return replyOf(await this.#sender.attempt(path, init, { ...call, receive }));
  }

  #dispatcher(): NodeHttp | undefined {
    return this.#sender.needsFetch ? undefined : nodeHttp;
  }

  async #dispatchWrite(dispatcher: NodeHttp, path: string, request: PlainRequest, call: Call): Promise<Result<Reply>> {
    const nodes = this.#sender.nodes;
    const node = nodes.current;
    const { signal, timeoutMs = this.#sender.client.timeoutMs } = call;
    const { method, body } = request;
    const url = nodes.urls[node] + path;
    throwIfAborted(signal);
    const { session, token, failure } = await this.#sender.authorize(url, call);
    if (session !== this.#sender.client.session) return this.attemptWrite(path, request, call);
    if (failure && !token) return failure;
    const headers = plainHeaders(request.headers, token?.value);
    if (!headers) return this.fetchWrite(path, request, call);

    throwIfAborted(signal);
    const attempt = this.#sender.begin(node, path, call);
    const startedAt = performance.now();
    try {
      const exchange = new Exchange(dispatcher, url, { method, headers, body }, attempt);
      const reply = await this.#sender.uplink.wait(attempt, exchange.head, { body, timeoutMs });
      if (!needsFetch(reply)) {
        return await this.#receive(attempt, exchange, reply, { node, path, method, call, token, failure });
      }
    } catch (cause) {
      // This frees the connection if the body is unread.
      attempt.abort(cause);
      if (signal?.aborted) nodes.recordAbort(node, startedAt);
      throwIfAborted(signal);
      return { node, error: unreachable(nodes.urls[node]!, path, cause) };
    }
    // Every write is idempotent, and `fetch` gets the same response.
    attempt.abort(new Error("the request is repeated with fetch"));
    this.#sender.requireFetch(node);
    return this.fetchWrite(path, request, call);
  }

  /** Reads the body of a dispatched write. Only a response that is not an obvious success becomes a `Response`. */
  async #receive(attempt: Attempt, body: Exchange, reply: Reply, sent: Sent): Promise<Result<Reply>> {
    const { status, headers } = reply;
    const { node, token } = sent;
    const { timeoutMs = this.#sender.client.timeoutMs, onLine } = sent.call;
    if ((headers["content-encoding"] ?? "identity") !== "identity") {
      // The write may have been executed, so only the caller may repeat it.
      this.#sender.requireFetch(node);
      throw new Error("the response is compressed, although the request did not accept that");
    }
    const isSuccess = status < 300 && (onLine ? hasLines(headers["content-type"]) : "stream-next-offset" in headers);
    if (isSuccess) this.#sender.nodes.hasReachedCluster = true;
    const origin = { node, token };
    const lines = isSuccess && onLine && new Lines((line) => onLine(line, origin));
    const chunks: BlobPart[] = [];
    await attempt.receive(body, timeoutMs, (chunk) => (lines ? lines.addBytes(chunk) : chunks.push(chunk)));
    this.#sender.nodes.recordResponse(node);
    if (isSuccess) return { response: reply, node };
    const response = new Response(chunks.length > 0 ? new Blob(chunks) : null, { status, headers: headersOf(headers) });
    return replyOf(await this.#sender.judge(response, sent));
  }
}

async function receiveLines(response: Response, attempt: Attempt, idleMs: number, lines: Lines): Promise<void> {
  if (response.body?.getReader) {
    return attempt.receive(attempt.readerOf(response), idleMs, (chunk) => lines.addBytes(chunk));
  }
  lines.add(await attempt.within(idleMs, response.text()));
  attempt.end();
}

function replyOf(result: Result): Result<Reply> {
  if (result.error) return { ...result, response: undefined };
  const { status, headers } = result.response;
  return { node: result.node, response: { status, headers: Object.fromEntries(headers) } };
}
