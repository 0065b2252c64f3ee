// One client object in a driver, behind a proxy of its own. It records each call in the history of its program.
import { setTimeout as sleep } from "node:timers/promises";

import { accessToken, TOKEN_MS } from "../cluster.mjs";
import { FaultProxy } from "../proxy.mjs";
import { seeded } from "../random.mjs";
import { DEADLINE_MS, until } from "../wait.mjs";

/** Calls outlast every fault, so that the checker can tell an error from an outage. */
export const TIMEOUTS = { timeoutMs: 6000, liveTimeoutMs: 6000, retryMs: DEADLINE_MS };

export class Client {
  #execution;
  #user = 0;
  /** The faults that have begun and not ended. The proxy injects the latest. */
  #faults = [];
  /** The clients that share its faults. */
  #workers = [];
  isDead = false;

  constructor(execution, name) {
    this.#execution = execution;
    this.name = name;
  }

  async connect() {
    const { cluster, program } = this.#execution;
    this.proxy = await FaultProxy.start(cluster.urls, seeded(program.seed, `proxy of ${this.name}`), program.proxy);
    const urls = seeded(program.seed, `nodes of ${this.name}`).shuffled(this.proxy.urls);
    const token = () => accessToken(TOKEN_MS, `user${this.#user}`);
    await this.call("connect", { urls, ...TIMEOUTS }, { token });
    // A client that has never reached the cluster takes a fault for a wrong URL, and gives up.
    await this.repeat("create", { stream: "wakes" });
    if (program.proxy.rejectsBatches) this.beginFault("rejected-batches");
  }

  /** Connects a client with a proxy of its own, which can die without affecting this one. */
  async spawn() {
    const worker = new Client(this.#execution, `${this.name}${this.#workers.length}`);
    this.#workers.push(worker);
    this.#execution.clients[worker.name] = worker;
    await worker.connect();
    return worker;
  }

  /** Lets the client die as `death` says. The calls that it has not finished by then have no further effect. */
  scheduleDeath(death, onDeath) {
    this.proxy.scheduleDeath(death, () => {
      this.isDead = true;
      for (const call of this.#execution.history.calls) if (call.client === this.name && !call.endedAt) call.hasDied = true;
      onDeath();
    });
  }

  /** Runs a command, and returns its record. Streams have their names within the program. */
  async call(op, { interruption = {}, ...fields }, callbacks, onBegin) {
    const execution = this.#execution;
    const { deadlineMs, abortMs, inPartition } = interruption;
    const call = execution.begin({ op, client: this.name, ...fields, deadlineMs });
    onBegin?.(call);
    const paths = { stream: fields.stream && execution.path(fields.stream), streams: fields.streams?.map(execution.path) };
    const command = { ...fields, ...paths, deadlineMs, label: call.label, client: execution.path(this.name) };
    const aborted = () => { call.abortedAt = execution.now(); };
    const returned = execution.application.attempt(op, command, { ...callbacks, aborted }).then((end) => execution.end(call, end));
    if (abortMs !== undefined) await Promise.race([returned, sleep(abortMs)]);
    if (abortMs !== undefined && !call.endedAt) {
      // The partition lasts until the call returns, so an abort that needs the cluster shows as a hang.
      const repair = inPartition ? this.beginFault("partition") : undefined;
      if (await this.abort(call)) await returned;
      repair?.();
    }
    await returned;
    return call;
  }

  /** The application's own retry of an idempotent call. The checker still judges each failure. */
  repeat(op, fields) {
    return until(`${op} of ${this.#execution.path(fields.stream)}`, async () => !(await this.call(op, fields)).error, 200);
  }

  /** Returns whether the API can abort this call. */
  async abort(call) {
    call.abortedAt = this.#execution.now();
    const { result } = await this.#execution.application.attempt("abort", { target: call.label });
    if (!result) delete call.abortedAt;
    return result;
  }

  resetToken(changesUser) {
    if (changesUser) this.#user++;
    return this.call("reset", { changesUser });
  }

  /** Returns the function that ends the fault. */
  beginFault(fault) {
    this.#faults.push(fault);
    this.proxy.inject(fault);
    const repairs = this.#workers.filter(({ proxy }) => proxy).map((worker) => worker.beginFault(fault));
    return () => {
      for (const repair of repairs) repair();
      this.#faults.splice(this.#faults.lastIndexOf(fault), 1);
      this.proxy.inject(this.#faults.at(-1));
    };
  }
}
