// A worker of a pool that answers the messages in support/*. Usage: node worker.mjs NAME
import { setTimeout as sleep } from "node:timers/promises";

import { Holdfast } from "@holdfast/client";

const { NODES = "http://127.0.0.1:4437,http://127.0.0.1:4438,http://127.0.0.1:4439", HOLDFAST_TOKEN } = process.env;
const [name = `worker-${process.pid}`] = process.argv.slice(2);

const holdfast = new Holdfast({ urls: NODES.split(","), token: HOLDFAST_TOKEN, onRetry: (error) => console.error(error.message) });

/** Stands for a language model. It always fails on an empty question, and in the first attempt at one with "flaky". */
async function* model(question, attempt, signal) {
  yield "You asked: ";
  await sleep(500, undefined, { signal });
  if (question.trim() === "") throw new Error("the model rejects an empty question");
  if (question.includes("flaky") && attempt === 1) throw new Error("the model is overloaded");
  yield question;
}

/** @type {import("@holdfast/client").Handler<{ question?: string }>} */
async function answer({ value, offset }, job) {
  // Replies are appended to the same stream, and wake the pool too.
  if (typeof value?.question !== "string") return;
  console.log(`${name} is answering "${value.question}" in ${job.stream}`);
  // A repeated job finds the same response. It replaces a partial one, and does not call the model for a finished one.
  const response = `${job.stream.replace("support/", "answers/")}/${offset}`;
  const source = (signal) => model(value.question, job.attempt, signal);
  const { closeReason } = await holdfast.respond(response, source, { job, ttlSeconds: 86400 });

  const chunks = closeReason === "complete" ? await holdfast.read(response, { signal: job.signal }) : [];
  const reply = { answer: chunks.map((chunk) => chunk.value).join(""), closeReason, to: offset, by: name };
  // The reply must not go to a room that was recreated meanwhile.
  const [position, incarnation] = offset.split("~");
  const room = holdfast.stream(job.stream, { headers: { "stream-incarnation": incarnation } });
  // The key omits the incarnation, which changes when the room is restored or copied together with its keys.
  await room.append(JSON.stringify(reply), { key: position, signal: job.signal });
}

const shutdown = new AbortController();
for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => shutdown.abort());
console.log(`${name} has started`);
await holdfast.work("support-bot", answer, { worker: name, concurrency: 4, signal: shutdown.signal });
