// `DurableStream.writable()` with a given `fetch`.
// The official one always uses the global `fetch`, and so has neither the access token nor the failover. It also hangs
// after a rejected batch, because the later ones wait for its sequence number.
import { type DurableStream, IdempotentProducer } from "@durable-streams/client";

import { randomId } from "./random_id.js";

type Options = NonNullable<Parameters<DurableStream["writable"]>[0]>;

export function writableOf(
  stream: DurableStream,
  send: typeof fetch,
  options: Options,
): WritableStream<Uint8Array | string> {
  const { producerId, headers, lingerMs, maxBatchBytes, signal, onError } = options;
  let fail: (error: Error) => void;
  const failed = new Promise<never>((_, reject) => {
    fail = reject;
  });
  const producer = new IdempotentProducer(stream, producerId ?? `writable-${randomId()}`, {
    autoClaim: true,
    fetch: send,
    headers,
    lingerMs,
    maxBatchBytes,
    signal,
    onError(error) {
      fail(error);
      onError?.(error);
    },
  });
  return new WritableStream({
    start: (controller) => void failed.catch((error: unknown) => controller.error(error)),
    write: (chunk) => producer.append(chunk),
    async close() {
      await Promise.race([failed, producer.flush()]);
      await Promise.race([failed, producer.close()]);
    },
    abort: () => void producer.detach().catch(onError ?? (() => {})),
  });
}
