// Compares the writer with the official producer, and with a plain request. Contenders alternate; results are medians.
// It is no test of node:test, whose async hooks slow down every promise.
import assert from "node:assert/strict";

import { DurableStream, IdempotentProducer } from "@durable-streams/client";
import { Holdfast } from "@holdfast/client";

import { range, urls } from "./cluster.mjs";

const MESSAGES = 50_000;
const ROUNDS = Number(process.env.ROUNDS ?? 21);
const holdfast = new Holdfast({ urls });
const contentType = "application/json";
const message = (number) => ({ number, text: "x".repeat(80) });

const contenders = {
  writer: (stream) => holdfast.writer(stream),
  official(stream) {
    const handle = new DurableStream({ url: holdfast.url(stream), contentType });
    const producer = new IdempotentProducer(handle, "benchmark", { onError: assert.ifError });
    return { append: (value) => producer.append(JSON.stringify(value)), flush: () => producer.flush() };
  },
  fetch(stream) {
    let sent;
    const request = { method: "POST", headers: { "content-type": contentType } };
    return {
      append: (value) => {
        sent = fetch(holdfast.url(stream), { ...request, body: JSON.stringify(value) });
      },
      flush: async () => assert((await sent).ok),
    };
  },
};

/** The median time of each contender to store this many messages. They share a stream, and so a leader. */
async function measure(names, messages, rounds) {
  const stream = `benchmark/${messages}`;
  await holdfast.stream(stream).create();
  const runs = names.map((name) => ({ producer: contenders[name](stream), times: [] }));
  for (const round of range(0, rounds)) {
    for (const { producer, times } of round % 2 ? runs : runs.toReversed()) {
      const startedAt = performance.now();
      for (let number = 0; number < messages; number++) producer.append(message(number));
      await producer.flush();
      times.push(performance.now() - startedAt);
    }
  }
  return runs.map(({ times }) => times.sort((a, b) => a - b)[rounds >> 1]);
}

const ratio = (a, b) => (a / b).toFixed(2);

const [single, flushed, plain] = await measure(["writer", "official", "fetch"], 1, 30 * ROUNDS);
console.log(`latency: ${ratio(single, flushed)} of a flushed official producer, ${ratio(single, plain)} of fetch`);
const [writer, official] = await measure(["writer", "official"], MESSAGES, ROUNDS);
console.log(
  `rate: ${ratio(official, writer)} of the official producer, ${Math.round(MESSAGES / writer)} messages per ms`,
);
assert(single / flushed < 1.2, "the writer delays a single message");
assert(writer <= official, "the writer is slower than the official producer");
