// The subscription of a program, and the worker pools that answer its queued questions.
import { setTimeout as sleep } from "node:timers/promises";

import { latch } from "../wait.mjs";
import { CLIENTS, QUEUES } from "./generator.mjs";
import { IDLE_MS } from "./question.mjs";

/** Shorter than the longest partition, which is then a crash as far as the cluster can tell. */
export const LEASE_MS = 4000;
/** When a program has run for this long, its lease and its job timeout grow by this factor. */
export const SLOW_MS = 30_000;
export const SLOW_FACTOR = 4;
const STATUS_INTERVAL_MS = 300;

export class Pools {
  #execution;
  #subscription;
  #pools = [];
  #slowTimer;
  #timeoutMs;
  /** For each job, a promise that resolves when it needs no further delivery. */
  #handled = [];
  #isFinished = false;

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
  async deploy(owner, { isAbrupt }) {
    if (this.#isFinished) return;
    const previous = this.#pools.findLast((pool) => pool.owner === owner);
    const pool = { owner, started: latch(), stopped: latch() };
    this.#pools.push(pool);
    pool.returned = this.#run(pool);
    await Promise.all([pool.started, previous?.started]);
    if (previous && isAbrupt) await previous.client.abort(previous.call);
    previous?.stopped.resolve();
  }

  async #run(pool) {
    const { name: subscription, program } = this.#execution;
    pool.client = program.hasDeaths ? await pool.owner.spawn() : pool.owner;
    const fields = { subscription, concurrency: QUEUES.length, timeoutMs: this.#timeoutMs };
    await pool.client.call("work", fields, { ...this.#handler(pool), stopped: () => pool.stopped }, (call) => {
      pool.call = call;
      pool.started.resolve();
    });
  }

  /** Ends a wake, if it is still in flight. Its worker continues until its next renewal, beside the next attempt. */
  async revoke(generation) {
    if (generation !== undefined) await this.#execution.cluster.request("DELETE", `${this.#subscription}/wakes/${generation}`);
  }

  async finish() {
    this.#isFinished = true;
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
      await Promise.all(CLIENTS.map((name) => this.deploy(clients[name], { isAbrupt: false })));
    }
    await cluster.request("PATCH", this.#subscription, { lease_ttl_ms: SLOW_FACTOR * LEASE_MS });
  }

  /** A handler that catches an error may succeed, so no further delivery need follow. The checker decides whether that was legitimate. */
  async #watchAcknowledgement(job) {
    const { cluster } = this.#execution;
    let isHandled = false;
    void this.#handled[job].then(() => { isHandled = true; });
    // It has no deadline of its own, because the program has one.
    while (!isHandled) {
      const { ok, text } = await cluster.request("GET", `${this.#subscription}/status`);
      if (!ok || JSON.parse(text).pending_streams === 0) this.#handled[job].resolve();
      await sleep(STATUS_INTERVAL_MS);
    }
  }

  #handler(pool) {
    const execution = this.#execution;
    const { client } = pool;
    /** A supervisor restarts the worker. */
    const die = (death) => client.scheduleDeath(death, () => void this.deploy(pool.owner, { isAbrupt: false }));
    const callOf = (label) => execution.history.calls.find((call) => call.label === label);
    const questionOf = (label) => execution.questions[callOf(label).stream];
    return {
      job({ value: { job, question: stream }, generation, attempt }) {
        if (client.isDead) return null;
        const { maxAttempts, catchesErrors } = execution.questions[stream].plan;
        const call = execution.begin({ op: "respond", client: client.name, pool: pool.call.label, stream, job, generation, attempt, maxAttempts });
        call.death = execution.questions[stream].register(call);
        if (call.death?.after === "job") die(call.death);
        return { label: call.label, stream: execution.path(stream), idleMs: IDLE_MS, maxAttempts, catchesErrors };
      },
      next(label) {
        const { model, death } = callOf(label);
        const chunk = questionOf(label).next(label);
        if (!model && death?.after === "model") die(death);
        return chunk;
      },
      released: (label) => questionOf(label).release(label),
      responded: ({ label, ...end }) => {
        const call = callOf(label);
        execution.end(call, end);
        // `stream_exists` would recur in every attempt. The checker reports it, which is quicker than a hang.
        if (!end.error || !call.maxAttempts || end.error.code === "stream_exists") this.#handled[call.job].resolve();
        else if (questionOf(label).plan.catchesErrors) void this.#watchAcknowledgement(call.job);
      },
    };
  }
}
