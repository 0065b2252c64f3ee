// Runs many programs in one driver process, and reports those that fail.
import { setTimeout as sleep } from "node:timers/promises";

import { Application } from "../application.mjs";
import { accessToken } from "../cluster.mjs";
import { within } from "../wait.mjs";
import { check, checkCalls } from "./checker.mjs";
import { TIMEOUTS } from "./client.mjs";
import { coverageOf } from "./coverage.mjs";
import { Execution } from "./execution.mjs";

const CONCURRENCY_MIN = 6;
const CONCURRENCY_MAX = 32;
/** Beyond the minimum, a program starts only after several calls in a row were this quick. */
const PROBE_LATENCY_MS = 200;
const PROBES = 3;
const PROBE_INTERVAL_MS = 70;
const PROGRESS_STEP = 50;

export class Sweep {
  failures = [];
  /** The executions that still run, whose histories a failed run keeps. */
  unfinished = new Set();
  #counts = {};

  static async start({ name, launcher, cluster, log, saveHistory }) {
    const application = await Application.start(name, launcher);
    await within(`${name} to start`, application.run("connect", { urls: cluster.urls, ...TIMEOUTS }, { token: () => accessToken() }));
    return Object.assign(new Sweep(), { name, cluster, log, saveHistory, application, isSecure: launcher.isSecure });
  }

  /** Programs mostly wait, so they overlap. A fixed number of them would drive a slow machine into endless timeouts. */
  async run(programs) {
    const running = new Set();
    for (const program of programs) {
      if (running.size === CONCURRENCY_MAX) await Promise.race(running);
      for (let quick = 0; quick < PROBES && running.size >= CONCURRENCY_MIN; ) quick = (await this.#probe()) ? quick + 1 : 0;
      const task = this.#execute(program).then(() => running.delete(task));
      running.add(task);
    }
    await Promise.all(running);
  }

  summary() {
    return `${this.name}: ${Object.entries(this.#counts).map(([what, count]) => `${count} ${what}`).join(", ")}`;
  }

  /** Whether a call is quick. It passes through this process, the driver and the cluster, as those of programs do. */
  async #probe() {
    const dueAt = performance.now() + PROBE_INTERVAL_MS + PROBE_LATENCY_MS;
    await sleep(PROBE_INTERVAL_MS);
    const returned = this.application.attempt("create", { stream: "programs/probe" });
    return within(`the probe of ${this.name}`, returned.then(() => performance.now() < dueAt));
  }

  async #execute(generated) {
    const { application, cluster } = this;
    const program = { ...generated, proxy: { ...generated.proxy, isSecure: this.isSecure && generated.seed % 2 === 1 } };
    const execution = new Execution({ name: `${this.name}-${program.seed}`, application, cluster, program });
    const { name, history } = execution;
    this.unfinished.add(execution);
    const violations = await within(`program ${name}`, execution.run(), execution.progress).then(
      () => check(history),
      // Without the final contents of the streams, only the calls can be judged.
      (error) => [String(error), ...checkCalls(history)],
    );
    const proxies = Object.values(execution.clients).flatMap(({ proxy }) => proxy ?? []);
    for (const [what, count] of Object.entries(coverageOf(history, proxies))) this.#counts[what] = (this.#counts[what] ?? 0) + count;
    if (this.#counts.programs % PROGRESS_STEP === 0) this.log(`${this.name}: ${this.#counts.programs} programs have run`);
    // The clients of a program that hangs still send requests, which must not reach the next owner of a port.
    if (history.calls.every(({ endedAt }) => endedAt)) for (const proxy of proxies) proxy.close();
    this.unfinished.delete(execution);
    if (violations.length === 0) return;
    this.log(`program ${name} (faults: ${program.faults}) has failed; see ${this.saveHistory(execution)}\n  ${violations.join("\n  ")}`);
    this.failures.push(`${this.name} fails --programs ${program.seed}`);
  }
}
