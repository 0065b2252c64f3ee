// A JSON stream of a program, and the calls that write or read it once it exists.
import { setTimeout as sleep } from "node:timers/promises";

import { latch } from "../wait.mjs";
import { TEXTS } from "../workload.mjs";

const WRITER_PAUSE_MAX_MS = 200;

export class Room {
  #execution;
  #stream;
  #created = latch();

  constructor(execution, stream) {
    this.#execution = execution;
    this.#stream = stream;
  }

  async create({ messages }) {
    const { cluster, path } = this.#execution;
    const appends = Array.from({ length: messages }, () => this.#begin());
    await cluster.send("PUT", path(this.#stream), appends.map(({ value }) => value));
    for (const append of appends) this.#settle(append);
    this.#created.resolve();
  }

  async append(client, { stream, key, interruption }) {
    await this.#created;
    const append = this.#begin({ key });
    const { label, error } = await client.call("append", { stream, value: append.value, key, interruption });
    append.call = label;
    this.#settle(append, error);
  }

  async write(client, { stream, batches, interruption }) {
    await this.#created;
    const { history, random } = this.#execution;
    const sizes = [...batches];
    let call;
    await client.call("write", { stream, interruption }, {
      next: async () => {
        await sleep(random.below(WRITER_PAUSE_MAX_MS));
        return sizes.length ? Array.from({ length: sizes.shift() }, () => this.#begin({ call }).value) : null;
      },
      settled: ({ value, error }) => this.#settle(history.appends[value.id], error),
    }, ({ label }) => { call = label; });
  }

  async read(client, { stream, last, interruption }) {
    await this.#created;
    await client.call("read", { stream, last, interruption });
  }

  /** Appends with the same key have the same value, as an application's retries do. */
  #begin({ key, call } = {}) {
    const { history: { appends }, random } = this.#execution;
    const value = key ? { id: key } : { id: appends.length, text: random.pick(TEXTS) };
    appends.push({ stream: this.#stream, value, call, beganAt: this.#execution.now() });
    return appends.at(-1);
  }

  #settle(append, error) {
    Object.assign(append, error ? { error } : { resolvedAt: this.#execution.now() });
  }
}
