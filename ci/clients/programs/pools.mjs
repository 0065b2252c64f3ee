// The subscription of a program, and the worker pools that answer its queued questions.
import { latch } from "../wait.mjs";
import { QUEUES } from "./generator.mjs";
import { IDLE_MS } from "./question.mjs";

/** Shorter than the longest partition, which is then a crash as far as the cluster can tell. */
const LEASE_MS = 4000;
/** When a program has run for this long, its lease and its job timeout grow by this factor. */
const SLOW_MS = 30_000;
const SLOW_FACTOR = 4;

export class Pools {
  #execution;
  #subscription;
  #pools = [];
  #slowTimer;
  #timeoutMs;
  /** For each job, a promise that resolves when it needs no further delivery. */
  #handled = [];

  constructor(execution) {
    this.#execution = execution;
    this.#timeoutMs = execution.program.jobTimeoutMs;
    this.#subscription = `__ds/subscriptions/${execution.name}`;
  }

  async subscribe() {
    const { cluster, path } = this.#execution;
    const streams = QUEUES.map(path);
    await Promise.all(streams.map((stream) => cluster.send("PUT", stream)));
    const limits = { lease_ttl_ms: LEASE_MS, concurrency: QUEUES.length };
    await cluster.send("PUT", this.#subscription, { type: "pull-wake", streams, wake_stream: path("wakes"), start: "earliest", ...limits });
    this.#slowTimer = setTimeout(() => this.#relaxLimits(), SLOW_MS);
  }

  /** Enqueues a job, and waits until it has been handled. */
  async submit(client, queue, question) {
    const job = this.#handled.push(latch()) - 1;
    await client.repeat("append", { stream: queue, value: { job, question }, key: `job${job}` });
    await this.#handled[job];
  }

  /** Starts a pool, and shuts down the previous one of this client. */
  async deploy(client, { isAbrupt }) {
    const { name: subscription } = this.#execution;
    const previous = this.#pools.findLast(({ call }) => call.client === client.name);
    const pool = { stopped: latch() };
    const fields = { subscription, concurrency: QUEUES.length, timeoutMs: this.#timeoutMs };
    const callbacks = { ...this.#handler(client), stopped: () => pool.stopped };
    pool.returned = client.call("work", fields, callbacks, (call) => { pool.call = call; });
    this.#pools.push(pool);
    if (previous && isAbrupt) await client.abort(previous.call);
    previous?.stopped.resolve();
  }

  /** Ends a wake, if it is still in flight. Its worker continues until its next renewal, beside the next attempt. */
  async revoke(generation) {
    if (generation !== undefined) await this.#execution.cluster.request("DELETE", `${this.#subscription}/wakes/${generation}`);
  }

  async finish() {
    clearTimeout(this.#slowTimer);
    for (const { stopped } of this.#pools) stopped.resolve();
    await Promise.all(this.#pools.map(({ returned }) => returned));
    await this.#execution.cluster.request("DELETE", this.#subscription);
  }

  /** On a slow machine, every delivery could otherwise exceed a limit, and its job would back off for minutes. */
  async #relaxLimits() {
    const { cluster, clients } = this.#execution;
    if (this.#timeoutMs) {
      this.#timeoutMs *= SLOW_FACTOR;
      await Promise.all(Object.values(clients).map((client) => this.deploy(client, { isAbrupt: false })));
    }
    await cluster.request("PATCH", this.#subscription, { lease_ttl_ms: SLOW_FACTOR * LEASE_MS });
  }

  #handler(client) {
    const execution = this.#execution;
    const callOf = (label) => execution.history.calls.find((call) => call.label === label);
    const questionOf = (label) => execution.questions[callOf(label).stream];
    return {
      job({ value: { job, question: stream }, generation, attempt }) {
        const { maxAttempts } = execution.questions[stream].plan;
        const call = execution.begin({ op: "respond", client: client.name, stream, job, generation, attempt, maxAttempts });
        execution.questions[stream].register(call);
        return { label: call.label, stream: execution.path(stream), idleMs: IDLE_MS, maxAttempts };
      },
      next: (label) => questionOf(label).next(label),
      released: (label) => questionOf(label).release(label),
      responded: ({ label, ...end }) => {
        const call = callOf(label);
        execution.end(call, end);
        // `stream_exists` would recur in every attempt. The checker reports it, which is quicker than a hang.
        if (!end.error || !call.maxAttempts || end.error.code === "stream_exists") this.#handled[call.job].resolve();
      },
    };
  }
}
