// One HTTP request to one node, with a limit on each wait for it.
import { onAbort, type Signal, startTimer, Trigger } from "./waiting.js";

function timeoutError(ms: number): Error {
  return Object.assign(new Error(`no response within ${ms} ms`), { name: "TimeoutError" });
}

/** The part of a stream's reader that an attempt needs. */
export interface BodyReader {
  read(): Promise<{ done: false; value: Uint8Array<ArrayBuffer> } | { done: true }>;
}

export class Attempt {
  /** It was aborted, as opposed to having failed or timed out. */
  isInterrupted = false;
  /** Also after a timeout. */
  readonly #stopped = new Trigger();
  readonly #onEnd: () => void;
  readonly #unlink: (() => void) | undefined;

  constructor(signal: Signal | null | undefined, onEnd: () => void) {
    this.#onEnd = onEnd;
    this.#unlink = onAbort(signal, (reason) => this.abort(reason));
  }

  get isStopped(): boolean {
    return this.#stopped.aborted;
  }

  abort(reason: unknown): void {
    this.isInterrupted = true;
    this.#stop(reason);
  }

  /** Calls `listener` when the attempt is aborted or times out, or at once if it has. */
  onAbort(listener: (reason: unknown) => void): void {
    onAbort(this.#stopped, listener);
  }

  /** A signal for `fetch`. */
  createSignal(): AbortSignal {
    const controller = new AbortController();
    this.onAbort((reason) => controller.abort(reason));
    return controller.signal;
  }

  /**
   * Waits for a promise until the attempt is aborted. The attempt is over if it fails or makes no progress for this
   * long.
   */
  within<T>(ms: number, promise: Promise<T>, progressedAt = () => -Infinity): Promise<T> {
    return new Promise((resolve, reject) => {
      const expire = () => {
        const restMs = progressedAt() + ms - performance.now();
        if (restMs > 0) limit = startTimer(expire, restMs);
        else this.#stop(timeoutError(ms));
      };
      let limit = startTimer(expire, ms);
      let unlink = () => {};
      const stopWaiting = () => {
        clearTimeout(limit);
        unlink();
      };
      const fail = (error: unknown) => {
        stopWaiting();
        this.end();
        reject(error);
      };
      // The promise cannot be relied on: a caller's `fetch` may ignore an abort, and a cancelled read looks like the
      // end of the body.
      unlink = onAbort(this.#stopped, fail);
      // A caller's `fetch` may return its response without a promise.
      Promise.resolve(promise).then((result) => {
        stopWaiting();
        resolve(result);
      }, fail);
    });
  }

  /** Receives the whole body, so that a truncated one fails this attempt instead of its caller. */
  async buffer(response: Response, idleMs: number): Promise<Response> {
    if ([204, 304].includes(response.status) || response.headers.get("content-length") === "0") {
      this.end();
      // That of undici is of another class than the application's.
      return response instanceof Response ? response : new Response(null, response);
    }
    if (!response.body?.getReader) return this.#bufferAtOnce(response, idleMs);
    const chunks: BlobPart[] = [];
    await this.receive(this.readerOf(response), idleMs, (chunk) => chunks.push(chunk));
    return new Response(chunks.length > 0 ? new Blob(chunks) : null, response);
  }

  /** Passes on each chunk of a body as it arrives, and then ends the attempt. */
  async receive(reader: BodyReader, idleMs: number, onChunk: (chunk: Uint8Array<ArrayBuffer>) => void): Promise<void> {
    // One timer for the whole body, which may arrive in as many chunks as it has lines.
    let receivedAt = performance.now();
    const readAll = async () => {
      for (;;) {
        const chunk = await reader.read();
        if (chunk.done || this.isStopped) return;
        onChunk(chunk.value);
        receivedAt = performance.now();
      }
    };
    await this.within(idleMs, readAll(), () => receivedAt);
    this.end();
  }

  #stop(reason: unknown): void {
    this.end();
    this.#stopped.abort(reason);
  }

  end(): void {
    this.#unlink?.();
    this.#onEnd();
  }

  readerOf({ body }: Response): ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>> {
    const reader = body!.getReader();
    this.onAbort((reason) => void reader.cancel(reason).catch(() => {}));
    return reader;
  }

  /** For a `fetch` without streams. In React Native, a `Response` that is made of bytes does not decode UTF-8. */
  async #bufferAtOnce(response: Response, ms: number): Promise<Response> {
    const isText = /^text\/|json/.test(response.headers.get("content-type") ?? "");
    const body = await this.within<BodyInit>(ms, isText ? response.text() : response.arrayBuffer());
    this.end();
    return new Response(body, response);
  }

  /** Passes a body on as its consumer reads it. Only the time for which the consumer waits counts as idle. */
  stream(response: Response, idleMs: number, onFailure: () => void): Response {
    const reader = this.readerOf(response);
    const source: UnderlyingDefaultSource<Uint8Array> = {
      pull: async (controller) => {
        const { done, value } = await this.within(idleMs, reader.read()).catch((error: unknown) => {
          onFailure();
          throw error;
        });
        if (!done) return controller.enqueue(value);
        this.end();
        controller.close();
      },
      cancel: (reason) => {
        this.end();
        return reader.cancel(reason);
      },
    };
    return new Response(new ReadableStream(source, { highWaterMark: 0 }), response);
  }
}
