// A worker of a pool that answers the messages in support/*. Usage: node worker.mjs NAME
import { setTimeout as sleep } from "node:timers/promises";

import { BackoffDefaults, DurableStream } from "@durable-streams/client";

/** @typedef {{path: string, acked_offset: string, tail_offset: string, has_pending: boolean, incarnation?: string}} Link */
/** @typedef {{stream: string, error: string}} Failure */
/** @typedef {{wake_id: string, generation: number, token: string, streams: Link[]}} Wake */

const { NODES = "http://127.0.0.1:4437,http://127.0.0.1:4438,http://127.0.0.1:4439", HOLDFAST_TOKEN } = process.env;
const [name = `worker-${process.pid}`] = process.argv.slice(2);
const SUBSCRIPTION = "support-bot";
const WAKE_STREAM = "wake/support-bot";
/** The rooms that this process answers at once. */
const SLOTS = 4;

const nodes = NODES.split(",");
const headers = HOLDFAST_TOKEN ? { authorization: `Bearer ${HOLDFAST_TOKEN}` } : {};

/**
 * A stream at the current node. The client does not retry, so that the main loop can move to another node.
 * @param {string} path
 * @param {string} [incarnation] Requests fail with 412 if the stream has been recreated since.
 */
const open = (path, incarnation) => new DurableStream({
  url: `${nodes[0]}/v1/stream/${path.split("/").map(encodeURIComponent).join("/")}`,
  headers: { ...headers, ...(incarnation && { "stream-incarnation": incarnation }) },
  contentType: "application/json",
  batching: false,
  backoffOptions: { ...BackoffDefaults, maxRetries: 0 },
});

/**
 * Posts to a route of the subscription. An error has the server's `code`.
 * @param {"claim" | "ack"} route
 * @param {object} body
 * @param {string} [wakeToken]
 */
async function post(route, body, wakeToken) {
  const response = await fetch(`${nodes[0]}/v1/stream/__ds/subscriptions/${SUBSCRIPTION}/${route}`, {
    method: "POST",
    headers: { ...(wakeToken ? { authorization: `Bearer ${wakeToken}` } : headers), "content-type": "application/json" },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(10_000),
  });
  const result = await response.json();
  if (!response.ok) throw Object.assign(new Error(result.error.message), { code: result.error.code });
  return result;
}

/** @returns {Promise<Wake | undefined>} */
const claim = () => post("claim", { worker: name }).catch((error) => {
  if (!["ALREADY_CLAIMED", "NO_PENDING_WORK"].includes(error.code)) throw error;
});

/**
 * Moves cursors and extends the lease, or ends the wake. Throws FENCED if the lease has expired.
 * @param {Wake} wake
 * @param {{acks?: {stream: string, offset: string}[], done?: boolean, failed?: Failure[]}} progress
 */
const ack = ({ wake_id, generation, token }, progress) => post("ack", { wake_id, generation, ...progress }, token);

/**
 * Stands for a call to a language model. It must take less time than the lease, or call `ack(wake, {})` meanwhile.
 * @param {string} question
 */
async function think(question) {
  await sleep(500);
  if (question.trim() === "") throw new Error("the model rejects an empty question");
  return `You asked: ${question}`;
}

/**
 * Answers the messages between the cursor and the tail.
 * @param {Wake} wake
 * @param {Link} link
 */
async function answerAll(wake, { path, acked_offset, tail_offset, incarnation }) {
  const params = { envelope: "true", before: tail_offset };
  const response = await open(path, incarnation).stream({ offset: acked_offset, params, live: false });
  for (const { offset, next, value } of await response.json()) {
    // Answers are appended to the same stream, and wake the pool too.
    if (typeof value?.question === "string") {
      console.log(`${name} is answering "${value.question}" in ${path}`);
      const answer = { answer: await think(value.question), to: offset, by: name };
      // Delivery is at least once. Stream-Seq must increase, so the server rejects a second answer to this offset with 409.
      await open(path, incarnation).append(JSON.stringify(answer), { seq: offset }).catch((error) => { if (error.status !== 409) throw error; });
    }
    await ack(wake, { acks: [{ stream: path, offset: next }] });
  }
}

/**
 * Answers one room. Returns its failure instead of throwing it, so that the other rooms of the wake continue.
 * @param {Wake} wake
 * @param {Link} link
 * @returns {Promise<Failure[]>}
 */
async function serve(wake, link) {
  try {
    await answerAll(wake, link);
  } catch (error) {
    // The messages at the cursor were trimmed. -1 is the earliest that remains, at which the next wake continues.
    if (error.status === 410) await ack(wake, { acks: [{ stream: link.path, offset: "-1" }] });
    // With 404 and 412 the room was deleted or recreated, and its old messages need no answer.
    if ([404, 410, 412].includes(error.status)) return [];
    console.error(`${name}: ${link.path}: ${error.message}`);
    return [{ stream: link.path, error: error.message }];
  }
  return [];
}

async function workOrWait() {
  // Taken before the claim, so that no later event is missed.
  const { offset } = await open(WAKE_STREAM).stream({ offset: "now", live: false });
  const wake = await claim();
  if (!wake) {
    // One long-poll. Whether it returns an event or times out, the next claim decides.
    await open(WAKE_STREAM).stream({ offset, params: { live: "long-poll" }, live: false });
    return;
  }
  const failed = [];
  for (const link of wake.streams.filter((link) => link.has_pending)) failed.push(...(await serve(wake, link)));
  // A failed room backs off alone, and is parked after the subscription's max_attempts.
  await ack(wake, { done: true, failed });
}

async function slot() {
  for (;;) {
    const [node] = nodes;
    await workOrWait().catch(async (error) => {
      // An abandoned wake is issued again when its lease expires.
      console.error(`${name}: ${node}: ${error.message}`);
      // Another slot may have moved on already.
      if (nodes[0] === node) nodes.push(nodes.shift());
      await sleep(500);
    });
  }
}

console.log(`${name} has started`);
await Promise.all(Array.from({ length: SLOTS }, slot));
