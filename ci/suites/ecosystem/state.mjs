// The official state package follows a stream that the official producer writes, while leaders are killed.
// StreamDB reads by long-poll, and MaterializedState by server-sent events. Both must end with the rows that were written.
import assert from "node:assert/strict";
import { DurableStream, IdempotentProducer, stream } from "@durable-streams/client";
import { MaterializedState, createStateSchema } from "@durable-streams/state";
import { createStreamDB } from "@durable-streams/state/db";
import { edgeUrl, forEachGroup, storageUrls, until } from "./cluster.mjs";

const path = "/v1/stream/state/counters";
const anyValue = { "~standard": { version: 1, vendor: "holdfast", validate: (value) => ({ value }) } };
const schema = createStateSchema({ counters: { schema: anyValue, type: "counter", primaryKey: "id" } });

const handle = await DurableStream.create({ url: edgeUrl + path, contentType: "application/json" });
const producer = new IdempotentProducer(handle, "writer", { onError: assert.ifError });
const rows = new Map();
const txids = [];

/** Inserts, updates and deletes rows in one append. */
function write() {
  for (let change = 0; change < 20; change++) {
    const count = txids.length;
    const value = { id: `row-${count % 7}`, count };
    const headers = { txid: `tx-${count}` };
    const operation = !rows.has(value.id) ? "insert" : count % 5 === 0 ? "delete" : "update";
    if (operation === "delete") rows.delete(value.id);
    else rows.set(value.id, value);
    producer.append(JSON.stringify(schema.counters[operation]({ key: value.id, value, headers })));
    txids.push(headers.txid);
  }
  return producer.flush();
}

const polled = [];
const db = createStreamDB({ stream: handle, state: schema, onEvent: (event) => polled.push(event.headers) });
await db.preload();

const pushed = [];
const state = new MaterializedState();
const live = await stream({ url: edgeUrl + path, live: "sse" });
live.subscribeJson(({ items }) => {
  state.applyBatch(items);
  pushed.push(...items.map((event) => event.headers));
});

await forEachGroup(async (killLeader) => {
  await write();
  await killLeader();
  await write();
  await db.utils.awaitTxId(txids.at(-1), 60_000);
  await until("the last server-sent event", () => pushed.at(-1)?.txid === txids.at(-1));
  assert.deepEqual(new Map(db.collections.counters.toArray.map(({ id, count }) => [id, { id, count }])), rows);
  assert.deepEqual(state.getType("counter"), rows);
});
db.close();
live.cancel();

// Every kind of read returns each event once, in order, and with the same offset.
assert.deepEqual(polled.map(({ txid }) => txid), txids);
assert.deepEqual(pushed, polled);
assert.equal(polled.at(-1).offset, (await handle.head()).offset);
for (const url of storageUrls) {
  const events = await (await fetch(`${url}${path}?offset=-1&live=false`)).json();
  assert.deepEqual(events.map((event) => event.headers), polled);
}
console.log(`state: StreamDB and MaterializedState applied ${txids.length} changes, each once, while leaders were killed`);
