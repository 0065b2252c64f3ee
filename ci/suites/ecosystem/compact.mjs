// Property test of `holdfast stream compact`: the official state package gets the same state from `offset=snapshot` of a compacted
// stream as from the beginning of a twin that has the same events and is never trimmed.
//   HOLDFAST=BINARY HOLDFAST_URL=URL node compact.mjs [FIRST_SEED [SEEDS]]
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createHash, randomUUID } from "node:crypto";
import { promisify } from "node:util";

import { DurableStream } from "@durable-streams/client";
import { MaterializedState, isControlEvent } from "@durable-streams/state";
import { createStateSchema, createStreamDB } from "@durable-streams/state/db";

const { HOLDFAST: binary, HOLDFAST_URL: server } = process.env;
assert(binary && server, "set HOLDFAST and HOLDFAST_URL");
const [firstSeed = 0, seeds = 12] = process.argv.slice(2).map(Number);

const ROUNDS = 6;
const TYPES = ["user", "user:a", "message"];
const KEYS = ["a", "a:a", "1", "é", '"', "😀", "\ud800", "\ud801"];
const FIELDS = ["name", "age", "tags", "é"];
const VALUES = [null, true, 0, -1.5, 1e21, "", "x,]}\n", [], [1, { a: 2 }], { nested: { a: 1 } }, { nested: { b: 2 } }];

const bucket = `compact-${randomUUID()}`;
const urlOf = (name) => `${server}/v1/stream/${name}`;
const create = (name) => DurableStream.create({ url: urlOf(name), contentType: "application/json" });
const holdfast = async (...args) => (await promisify(execFile)(binary, args)).stdout;
const compact = async (name, ...flags) => JSON.parse(await holdfast("stream", "compact", name, "--json", ...flags));

async function append(name, events) {
  const headers = { "content-type": "application/json" };
  const response = await fetch(urlOf(name), { method: "POST", headers, body: `[${events}]` });
  assert(response.ok, await response.text());
}

/** Seeded choices and events. */
class Generator {
  #seed;
  #count = 0;

  constructor(seed) {
    this.#seed = seed;
    // StreamDB throws on values other than objects, and on a reset of a collection without uncommitted writes.
    this.suitsStreamDB = seed % 2 === 0;
  }

  below(limit) {
    return createHash("sha256").update(`${this.#seed} ${this.#count++}`).digest().readUInt32BE() % limit;
  }

  pick(choices) {
    return choices[this.below(choices.length)];
  }

  value() {
    if (!this.suitsStreamDB && this.below(3) === 0) return this.pick(VALUES);
    return Object.fromEntries(FIELDS.filter(() => this.below(2)).map((field) => [field, this.pick(VALUES)]));
  }

  /** The text of an event. A key has several spellings. */
  event() {
    if (this.below(20) === 0) {
      const control = this.pick(["snapshot-start", "snapshot-end", ...(this.suitsStreamDB ? [] : ["reset"])]);
      return JSON.stringify({ headers: { control } });
    }
    const operation = this.pick(["insert", "update", "update", "upsert", "delete"]);
    const event = { type: this.pick(TYPES), key: this.pick(KEYS), headers: { operation } };
    if (operation !== "delete" || this.below(2)) event.value = this.value();
    if (this.below(4) === 0) event.old_value = this.value();
    if (this.below(4) === 0) event.headers.txid = `tx${this.below(100)}`;
    const text = JSON.stringify(event);
    return this.below(2) ? text : text.replaceAll("é", "\\u00e9");
  }

  events() {
    return Array.from({ length: 1 + this.below(25) }, () => this.event());
  }
}

/** The entities of each type in `MaterializedState`, which leaves control events to its caller. */
async function materialize(name, offset) {
  // With `live: false`, the client would stop after the snapshot.
  const response = await new DurableStream({ url: urlOf(name) }).stream({ offset });
  const state = new MaterializedState();
  for (const event of await response.json()) {
    if (!isControlEvent(event)) state.apply(event);
    else if (event.headers.control === "reset") state.clear();
  }
  return TYPES.map((type) => state.getType(type));
}

/** The rows of StreamDB, in the order of their last writes. */
async function load(name, offset) {
  class StreamAtOffset extends DurableStream {
    stream(options) {
      return super.stream({ ...options, offset });
    }
  }
  const schema = { "~standard": { version: 1, vendor: "holdfast", validate: (value) => ({ value }) } };
  const state = createStateSchema(Object.fromEntries(TYPES.map((type) => [type, { schema, type, primaryKey: "id" }])));
  const db = createStreamDB({ stream: new StreamAtOffset({ url: urlOf(name) }), state });
  try {
    await db.preload();
    const rows = TYPES.flatMap((type) => db.collections[type].toArray.map((row) => ({ type, ...row })));
    rows.sort((a, b) => a._seq - b._seq);
    return rows.map((row) => ["type", "id", ...FIELDS].map((field) => row[field]));
  } finally {
    db.close();
  }
}

async function assertSameState(name, twin, generator) {
  for (const read of generator.suitsStreamDB ? [materialize, load] : [materialize]) {
    assert.deepEqual(await read(name, "snapshot"), await read(twin, "-1"));
  }
}

/** Compacts repeatedly, beside appends and a second compactor. */
async function checkSeed(seed) {
  const generator = new Generator(seed);
  const [name, twin] = [`${bucket}/${seed}`, `${bucket}/${seed}-twin`];
  await Promise.all([create(name), create(twin)]);
  const appendToBoth = (events) => Promise.all([append(name, events), append(twin, events)]);
  const merging = generator.suitsStreamDB || generator.below(2) ? [] : ["--no-merge"];
  const compactOnce = () => compact(name, ...merging, ...generator.pick([[], ["--trim"]]));

  for (let round = 0; round < ROUNDS; round++) {
    await appendToBoth(generator.events());
    const compactors = Array.from({ length: 1 + generator.below(2) }, compactOnce);
    const [reports] = await Promise.all([Promise.all(compactors), appendToBoth(generator.events())]);
    assert(reports.some(({ ended }) => ended === "compacted"));
    if (generator.below(2)) await appendToBoth(generator.events());
    await assertSameState(name, twin, generator);
  }

  // Many compactions give the same bytes as one, apart from the tokens in the offsets of events.
  await Promise.all([compact(name, "--trim", ...merging), compact(twin, ...merging)]);
  await assertSameState(name, twin, generator);
  const snapshot = async (of) => (await (await fetch(`${urlOf(of)}?offset=snapshot`)).text()).replaceAll(/~\d{16}"/g, '"');
  assert.equal(await snapshot(name), await snapshot(twin));
}

/** Runs the command as a subscription worker, with more pending data than a pipe holds. */
async function checkWorker() {
  const generator = new Generator(firstSeed);
  const [name, twin, wake] = [`${bucket}/worked/a b`, `${bucket}/worked-twin`, `${bucket}/wake`];
  await Promise.all([name, twin, wake].map(create));
  await holdfast("subscription", "create", bucket, "--pattern", `${bucket}/worked/*`, "--wake-stream", wake, "--start", "now");
  const command = ["sh", "-c", '"$0" stream compact --trim -- "$SUBSCRIPTION_STREAM"', binary];
  const work = () => holdfast("subscription", "work", bucket, "--until-idle", "--", ...command);
  const write = async (appends) => {
    for (let count = 0; count < appends; count++) {
      const events = generator.events();
      await Promise.all([append(name, events), append(twin, events)]);
    }
  };
  await write(80);
  await Promise.all([work(), write(20)]);
  await work();
  const info = JSON.parse(await holdfast("stream", "info", name, "--json"));
  assert.deepEqual([info.snapshot_offset, info.earliest_offset], [info.next_offset, info.next_offset]);
  await assertSameState(name, twin, generator);
  await holdfast("subscription", "delete", bucket);
}

for (let seed = firstSeed; seed < firstSeed + seeds; seed++) {
  await checkSeed(seed).catch((cause) => {
    throw new Error(`seed ${seed} failed; repeat it with: node compact.mjs ${seed} 1`, { cause });
  });
}
await checkWorker();
console.log(`compact: ${seeds} seeds and the subscription worker pass`);
