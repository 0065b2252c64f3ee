// One HTTP request to one node, with a limit on each wait for it.
import { abortable, onAbort, throwIfAborted, timer } from "./waiting.js";

function timeoutError(ms: number): Error {
  return Object.assign(new Error(`no response within ${ms} ms`), { name: "TimeoutError" });
}

export class Attempt {
  /** It was aborted, as opposed to having failed or timed out. */
  isInterrupted = false;
  readonly #controller = new AbortController();
  readonly #unlink: () => void;

  constructor(signal: AbortSignal | null | undefined, onEnd: () => void) {
    const unlink = onAbort(signal, (reason) => this.abort(reason));
    this.#unlink = () => {
      unlink();
      onEnd();
    };
    onAbort(this.signal, this.#unlink);
  }

  abort(reason: unknown): void {
    this.isInterrupted = true;
    this.#controller.abort(reason);
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** Waits for a promise until `signal` aborts. The attempt is over if it fails or makes no progress for this long. */
  async within<T>(ms: number, promise: Promise<T>, progressedAt = () => -Infinity): Promise<T> {
    let limit = timer(ms);
    void limit.promise.then(async () => {
      for (let restMs; (restMs = progressedAt() + ms - performance.now()) > 0;) await (limit = timer(restMs)).promise;
      this.#controller.abort(timeoutError(ms));
    });
    try {
      // In Node.js 20, an abort does not always reject a read of the body.
      const result = await abortable(promise, this.signal);
      // A cancelled read looks like the end of the body.
      throwIfAborted(this.signal);
      return result;
    } catch (error) {
      this.#unlink();
      throw error;
    } finally {
      limit.cancel();
    }
  }

  /** Receives the whole body, so that a truncated one fails this attempt instead of its caller. */
  async buffer(response: Response, idleMs: number): Promise<Response> {
    if ([204, 304].includes(response.status) || response.headers.get("content-length") === "0") {
      this.#unlink();
      return response;
    }
    if (!response.body?.getReader) return this.#bufferAtOnce(response, idleMs);
    const chunks: BlobPart[] = [];
    const reader = this.#readerOf(response);
    for (;;) {
      const { done, value } = await this.within(idleMs, reader.read());
      if (done) break;
      chunks.push(value);
    }
    this.#unlink();
    return new Response(chunks.length > 0 ? new Blob(chunks) : null, response);
  }

  /** Passes on each complete line of the body as it arrives. */
  async lines(response: Response, idleMs: number, onLine: (line: string) => void): Promise<void> {
    let rest = "";
    const take = (text: string) => {
      const lines = (rest + text).split("\n");
      rest = lines.pop()!;
      for (const line of lines) if (line) onLine(line);
    };
    // One timer for the whole body, which may arrive in as many chunks as it has lines.
    let receivedAt = performance.now();
    const receive = async () => {
      if (!response.body?.getReader) return take(await response.text());
      const [reader, decoder] = [this.#readerOf(response), new TextDecoder()];
      for (let chunk; !(chunk = await reader.read()).done; receivedAt = performance.now()) {
        take(decoder.decode(chunk.value, { stream: true }));
      }
    };
    await this.within(idleMs, receive(), () => receivedAt);
    this.#unlink();
  }

  #readerOf({ body }: Response): ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>> {
    const reader = body!.getReader();
    onAbort(this.signal, (reason) => void reader.cancel(reason).catch(() => {}));
    return reader;
  }

  /** For a `fetch` without streams. In React Native, a `Response` that is made of bytes does not decode UTF-8. */
  async #bufferAtOnce(response: Response, ms: number): Promise<Response> {
    const isText = /^text\/|json/.test(response.headers.get("content-type") ?? "");
    const body = await this.within<BodyInit>(ms, isText ? response.text() : response.arrayBuffer());
    this.#unlink();
    return new Response(body, response);
  }

  /** Passes a body on as its consumer reads it. Only the time for which the consumer waits counts as idle. */
  stream(response: Response, idleMs: number, onFailure: () => void): Response {
    const reader = this.#readerOf(response);
    const source: UnderlyingDefaultSource<Uint8Array> = {
      pull: async (controller) => {
        const { done, value } = await this.within(idleMs, reader.read()).catch((error: unknown) => {
          onFailure();
          throw error;
        });
        if (!done) return controller.enqueue(value);
        this.#unlink();
        controller.close();
      },
      cancel: (reason) => {
        this.#unlink();
        return reader.cancel(reason);
      },
    };
    return new Response(new ReadableStream(source, { highWaterMark: 0 }), response);
  }
}
