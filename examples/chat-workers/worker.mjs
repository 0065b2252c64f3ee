// A worker of a pool that answers the messages in support/*. Usage: node worker.mjs NAME
import { setTimeout as sleep } from "node:timers/promises";

import { Holdfast } from "@holdfast/client";

const { NODES = "http://127.0.0.1:4437,http://127.0.0.1:4438,http://127.0.0.1:4439", HOLDFAST_TOKEN } = process.env;
const [name = `worker-${process.pid}`] = process.argv.slice(2);

const holdfast = new Holdfast({ urls: NODES.split(","), token: HOLDFAST_TOKEN, onRetry: (error) => console.error(error.message) });

/** Stands for a call to a language model. */
async function think(question, signal) {
  await sleep(500, undefined, { signal });
  if (question.trim() === "") throw new Error("the model rejects an empty question");
  return `You asked: ${question}`;
}

/** @type {import("@holdfast/client").Handler<{ question?: string }>} */
async function answer({ value, offset }, { stream, signal }) {
  // Answers are appended to the same stream, and wake the pool too.
  if (typeof value?.question !== "string") return;
  console.log(`${name} is answering "${value.question}" in ${stream}`);
  const reply = { answer: await think(value.question, signal), to: offset, by: name };
  // The answer must not go to a room that was recreated meanwhile.
  const room = holdfast.stream(stream, { headers: { "stream-incarnation": offset.split("~")[1] } });
  // Delivery is at least once. Stream-Seq must increase, so the server rejects a second answer to this offset.
  await room.append(JSON.stringify(reply), { seq: offset, signal }).catch((error) => {
    if (error.json?.error?.code !== "stream_seq_conflict") throw error;
  });
}

const shutdown = new AbortController();
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => shutdown.abort());
console.log(`${name} has started`);
await holdfast.work("support-bot", answer, { worker: name, concurrency: 4, signal: shutdown.signal });
