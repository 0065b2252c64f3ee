// One HTTP request to one node, with a limit on each wait for it.
import { onAbort, timer } from "./waiting.js";

export class Attempt {
  readonly #controller = new AbortController();
  readonly #unlink: () => void;

  constructor(signal: AbortSignal | null | undefined) {
    this.#unlink = onAbort(signal, (reason) => this.#controller.abort(reason));
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** Waits for a promise that `signal` rejects. The attempt is over if it fails or takes longer than this. */
  async within<T>(ms: number, promise: Promise<T>): Promise<T> {
    const limit = timer(ms);
    void limit.promise.then(() => this.#controller.abort(new DOMException(`no response within ${ms} ms`, "TimeoutError")));
    try {
      return await promise;
    } catch (error) {
      this.#unlink();
      throw error;
    } finally {
      limit.cancel();
    }
  }

  /** Receives the whole body, so that a truncated one fails this attempt instead of its caller. */
  async buffer(response: Response, idleMs: number): Promise<Response> {
    const chunks: BlobPart[] = [];
    const reader = response.body?.getReader();
    while (reader) {
      const { done, value } = await this.within(idleMs, reader.read());
      if (done) break;
      chunks.push(value);
    }
    this.#unlink();
    // A response with status 204 or 304 must not have a body, not even an empty one.
    return new Response(chunks.length > 0 ? new Blob(chunks) : null, response);
  }

  /** Passes a body on as its consumer reads it. Only the time for which the consumer waits counts as idle. */
  stream(response: Response, idleMs: number, onFailure: () => void): Response {
    const reader = response.body!.getReader();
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
