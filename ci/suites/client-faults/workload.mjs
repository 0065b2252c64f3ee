// What the suite does with a driver, and the history that it records for checker.mjs.
//
// The frontend writes, appends, reads and works, and is restarted. The backend streams and reads responses, and works.
import { setTimeout as sleep } from "node:timers/promises";

import { Application, ScriptedError } from "./application.mjs";
import { check } from "./checker.mjs";
import { accessToken, TOKEN_MS } from "./cluster.mjs";
import { DEADLINE_MS, growth, until, within } from "./wait.mjs";

export const TEXTS = ["word ", " ", "grüße", "日本語", "🙂", "\n", "\n\ndata: x\n", '"\\', "\u2028"];
const ENDINGS = ["complete", "failed", "cancelled"];

export class Workload {
  history = { streams: {}, appends: [], readers: [], responses: [], queues: [], jobs: [] };
  #frontend;
  #backend;
  #runs = 0;
  #tokensWithheld = false;
  #writing = true;
  #writers = [];
  #loops = [];
  #readers;
  #stopWorking;
  #stopped = new Promise((resolve) => { this.#stopWorking = resolve; });

  constructor({ name, launcher, cluster, proxy, random }) {
    Object.assign(this, { name, launcher, cluster, proxy, random });
    this.written = `${name}/written`;
    this.appended = `${name}/appended`;
  }

  async start() {
    const { name, written, appended } = this;
    const wakeStream = `${name}/wakes`;
    this.#backend = await this.#connect(DEADLINE_MS);
    await Promise.all([written, appended, wakeStream].map((stream) => this.#backend.run("create", { stream })));
    const limits = { leaseMs: 4000, concurrency: 8, maxAttempts: 4 };
    await this.#backend.run("subscribe", { subscription: name, pattern: `${name}/jobs/*`, wakeStream, ...limits });
    this.#readers = [this.#reader("history", written), this.#reader("follow", written, appended)];
    this.#loops.push(this.#work(this.#backend));
    this.#writers.push(this.#enqueue("healthy"), this.#enqueue("flaky"), this.#respondRepeatedly());
    await this.#startFrontend();
  }

  /** Waits until every activity has advanced. */
  progress() {
    const { appends, responses, queues, jobs } = this.history;
    const counters = { responses: () => responses.filter(({ result }) => result).length };
    for (const stream of [this.written, this.appended]) {
      counters[stream] = () => appends.findLastIndex((append) => append.stream === stream && append.resolved);
    }
    for (const { op, seen } of this.#readers) counters[op] = () => seen[this.written].values.length;
    for (const { stream } of queues) {
      counters[stream] = () => jobs.findLastIndex((job) => job.stream === stream && job.finished);
    }
    return growth(this.name, counters);
  }

  /** Kills the frontend, and another application in the middle of a response. */
  async restart() {
    const vanishing = this.#connect(DEADLINE_MS).then((application) => this.#respond(application, "abandoned", 3000));
    await this.#frontend.kill();
    await within(`the restart of ${this.name}`, Promise.all([this.#startFrontend(), vanishing]));
  }

  async withholdTokens(durationMs) {
    this.#tokensWithheld = true;
    await sleep(durationMs);
    this.#tokensWithheld = false;
  }

  /** Lets everything end, and returns the violations. What a fault may legitimately break runs only now. */
  async finish() {
    const { name, cluster, history } = this;
    this.#writing = false;
    await cluster.send("PATCH", `__ds/subscriptions/${name}`, { lease_ttl_ms: TOKEN_MS });
    const silent = this.#respond(this.#backend, "complete", 10_000, 12_000);
    const writers = [...this.#writers, this.#enqueue("poison"), this.#enqueue("slow"), silent];
    await within(`the writers of ${name}`, Promise.all(writers));
    const closes = [this.written, this.appended].map((stream) => this.#backend.run("close", { stream }));
    await within(`the closes of ${name}`, Promise.all(closes));
    await until(`the jobs of ${name} to finish or be parked`, async () => {
      // The status lags behind appends, so it counts only once a stream's last job has been delivered.
      const delivered = history.queues.filter(({ stream, last, poison = last }) =>
        history.jobs.some((job) => job.stream === stream && job.value === poison));
      const status = (history.status = await cluster.status(name));
      const listed = [...status.oldest_streams, ...status.deferred_streams];
      for (const queue of history.queues) {
        const pending = listed.find(({ path }) => path === queue.stream);
        queue.state = pending && (pending.parked ? "parked" : "pending");
      }
      return history.queues.every((queue) => (queue.state ? queue.state === "parked" : delivered.includes(queue)));
    }, 200);
    this.#stopWorking();
    await within(`the readers and workers of ${name} to end`, Promise.all(this.#loops));
    await Promise.all([this.#frontend.kill(), this.#backend.kill()]);

    const all = [...history.appends, ...history.responses, ...history.queues].map(({ stream }) => stream);
    for (const stream of new Set(all)) history.streams[stream] = await cluster.read(stream);
    for (const append of this.random.shuffled(history.appends.filter(({ offset }) => offset)).slice(0, 30)) {
      const before = append.offset.split("~")[0];
      append.messagesBeforeOffset = (await cluster.read(append.stream, `&before=${before}`)).values.length;
    }
    return check(history);
  }

  summary() {
    return ["appends", "readers", "responses", "jobs"].map((kind) => `${this.history[kind].length} ${kind}`).join(", ");
  }

  async #connect(retryMs) {
    const application = await Application.start(`${this.name}#${++this.#runs}`, this.launcher);
    const token = () => {
      if (this.#tokensWithheld) throw new ScriptedError("the token endpoint is down");
      return accessToken();
    };
    const options = { urls: this.proxy.urls, timeoutMs: 3000, liveTimeoutMs: 4000, retryMs };
    await application.run("connect", options, { token });
    return application;
  }

  async #startFrontend() {
    // Shorter than an outage, which the writer and the loops must outlast.
    const application = (this.#frontend = await this.#connect(1500));
    this.#writers.push(this.#write(application), this.#append(application));
    this.#loops.push(this.#work(application), ...this.#readers.map((reader) => this.#read(application, reader)));
  }

  #newAppend(application, op, stream) {
    const { appends } = this.history;
    const value = { id: appends.length, text: this.random.pick(TEXTS) };
    appends.push({ application: application.name, op, stream, value });
    return appends.at(-1);
  }

  async #write(application) {
    const { written: stream, random } = this;
    const own = [];
    await application.run("write", { stream }, {
      next: async () => {
        await sleep(random.below(this.cluster.paceMs()));
        if (!this.#writing || application.killed) return null;
        const batch = Array.from({ length: 1 + random.below(5) }, () => this.#newAppend(application, "write", stream));
        own.push(...batch);
        return batch.map(({ value }) => value);
      },
      settled: ({ value, offset, error }) => {
        Object.assign(this.history.appends[value.id], { resolved: !error, offset, error });
        if (error) throw new Error(`the writer of ${application.name} has given up: ${JSON.stringify(error)}`);
      },
    });
    for (const append of own) append.killed = application.killed;
  }

  async #append(application) {
    while (this.#writing && !application.killed) {
      const append = this.#newAppend(application, "append", this.appended);
      const { error, killed } = await application.attempt("append", { stream: append.stream, value: append.value });
      Object.assign(append, { resolved: !error && !killed, error, killed });
      await sleep(this.cluster.paceMs());
    }
  }

  #reader(op, ...streams) {
    const seen = Object.fromEntries(streams.map((stream) => [stream, { values: [], outcome: null }]));
    this.history.readers.push({ op, seen, position: null, ended: false });
    return this.history.readers.at(-1);
  }

  /** Saves the position together with the messages, and continues from it after a restart. */
  async #read(application, reader) {
    const { op, seen, position: from } = reader;
    const streams = Object.keys(seen);
    await application.run(op, op === "follow" ? { streams, from } : { stream: streams[0], from }, {
      update({ stream, type, values, closed, outcome, position }) {
        if (type !== "messages") seen[stream].values.push({ type });
        seen[stream].values.push(...values.flatMap((value) => (typeof value === "string" ? [...value] : [value])));
        if (closed) seen[stream].outcome = outcome ?? "unreported";
        reader.position = position;
        return op === "follow" && Object.values(seen).every((stream) => stream.outcome);
      },
    });
    reader.ended = !application.killed;
  }

  async #respondRepeatedly() {
    for (let count = 0; this.#writing; count++) await this.#respond(this.#backend, ENDINGS[count % 3], 600_000);
  }

  async #respond(application, ending, idleMs, silenceMs = 0) {
    const { cluster, random, history } = this;
    const stream = `${this.name}/responses/${history.responses.length}`;
    const response = { stream, ending, text: "" };
    history.responses.push(response);
    const reader = this.#reader("history", stream);
    const seen = reader.seen[stream];
    const reading = this.#read(this.#backend, reader);
    const interrupt = { cancelled: () => cluster.close(stream, ending), abandoned: () => application.kill() }[ending];
    const interrupted =
      interrupt && until(`the first text of ${stream}`, () => seen.values.length || seen.outcome).then(interrupt);
    // The source of an interrupted response is endless.
    let chunks = interrupt ? Infinity : 2 + random.below(5);
    const next = async () => {
      await sleep(random.below(cluster.paceMs() / 2) + (chunks === 1 ? silenceMs : 0));
      if (chunks-- > 0) {
        const text = `${response.text.length}${random.pick(TEXTS)}`;
        response.text += text;
        return text;
      }
      if (ending === "failed") throw new ScriptedError("the model has failed");
      return null;
    };
    const result = await application.attempt("respond", { stream, idleMs }, { next });
    await within(`the reader of ${stream}, after ${JSON.stringify(result)}`, Promise.all([reading, interrupted]));
    response.result = result;
  }

  /** The jobs of a stream are 0, 1, 2 and so on. */
  async #enqueue(kind) {
    const stream = `${this.name}/jobs/${kind}`;
    const queue = { stream, poison: kind === "poison" ? 1 : undefined };
    this.history.queues.push(queue);
    await this.cluster.send("PUT", stream);
    for (let value = 0; this.#writing || value < 3; value++) {
      await this.cluster.append(stream, value);
      queue.last = value;
      await sleep(2 * this.cluster.paceMs());
    }
  }

  #work(application) {
    const { jobs } = this.history;
    return application.run("work", { subscription: this.name, concurrency: 2 }, {
      stopped: () => this.#stopped,
      job: async ({ stream, value, generation, attempt }) => {
        const isRepeat = jobs.some((job) => job.stream === stream && job.value === value);
        const job = { application: application.name, stream, value, generation, attempt, finished: false };
        jobs.push(job);
        // The slow job outlasts its lease and its access token.
        await sleep(stream.endsWith("slow") && value === 1 ? TOKEN_MS + 1000 : this.random.below(30));
        const failsOnce = stream.endsWith("flaky") && value % 20 === 1 && !isRepeat;
        if (failsOnce || (stream.endsWith("poison") && value === 1)) throw new ScriptedError("the job has failed");
        job.finished = !application.killed;
      },
    });
  }
}
