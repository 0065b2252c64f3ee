// A question of a program: its requests or jobs, its scripted model, and its stop button.
import { setTimeout as sleep } from "node:timers/promises";

import { ScriptedError } from "../application.mjs";
import { latch, until } from "../wait.mjs";
import { TEXTS } from "../workload.mjs";

/** Longer than any run, so that a slow machine abandons no response. */
export const IDLE_MS = 3_600_000;
/** A silent model yields empty deltas, because a blocking source can be stopped only between two chunks. */
const SILENT_DELTA_MS = 200;

export class Question {
  #execution;
  /** The records of the calls of `respond()`, by label. */
  #responses = new Map();
  #modelCalls = 0;
  #events = { started: latch(), text: latch() };

  constructor(execution, plan) {
    this.#execution = execution;
    this.plan = plan;
  }

  /** That of the wake that last called the model. */
  generation;

  /** Waits until the model has been called (`started`) or has produced `text`, or until that may never happen. */
  reached(event) {
    return this.#events[event];
  }

  async ask(client, { stream, queue, interruption }) {
    const callbacks = { next: (label) => this.next(label), released: (label) => this.release(label) };
    if (queue) await this.#execution.pools.submit(client, queue, stream);
    else await client.call("respond", { stream, idleMs: IDLE_MS, interruption }, callbacks, (call) => this.register(call));
    for (const event of Object.values(this.#events)) event.resolve();
  }

  async stop(client, { stream, create }) {
    const { error } = await client.call("cancel", { stream, create });
    // The model may be endless, so the stop must take effect.
    if (error) await client.repeat("cancel", { stream, create: true });
  }

  /** Returns how the caller's worker dies, if it does. */
  register(call) {
    this.#responses.set(call.label, call);
    return this.plan.deaths?.[this.#responses.size - 1];
  }

  /** The model's next chunk. Each names its response, so that the checker can tell who has written a text. */
  async next(label) {
    const execution = this.#execution;
    const call = this.#responses.get(label);
    if (call.hasDied) throw new ScriptedError("the worker has died");
    const model = (call.model ??= this.#startModel(call));
    const { silenceMs, chunks, pauseMs, ending } = model.script;
    const isExhausted = model.chunks >= chunks;
    if (model.chunks > 0 || isExhausted) this.#events.text.resolve();
    if (execution.now() < model.startedAt + silenceMs || (isExhausted && ending === "silent")) return sleep(SILENT_DELTA_MS, "");
    await sleep(isExhausted && ending === "endless" ? execution.cluster.paceMs() : execution.random.below(pauseMs));
    if (isExhausted && ending !== "endless") {
      // A source without any output is not complete.
      model.ending = model.text === "" ? "error" : ending;
      if (ending === "error") throw new ScriptedError("the model has failed");
      return null;
    }
    const chunk = `[${label.split("#")[1]}.${model.chunks++}]${execution.random.pick(TEXTS)}`;
    model.text += chunk;
    return chunk;
  }

  release(label) {
    const { model } = this.#responses.get(label);
    // A worker may have died before its first chunk.
    if (model) model.isReleased = true;
  }

  /** Stands in for the idle timeout, so that the readers end. The checker decides whether that was legitimate. */
  async finish() {
    const { cluster, history } = this.#execution;
    const path = this.#execution.path(this.plan.stream);
    const hasEnded = ({ endedAt, model }) => endedAt && (!model || model.isReleased);
    await until(`the responses and models of ${path} to end`, () => [...this.#responses.values()].every(hasEnded));
    const { ok, headers } = await cluster.request("HEAD", path);
    if (headers.has("stream-closed")) return;
    history.leftOpen.push(this.plan.stream);
    if (!ok) await cluster.request("PUT", path, undefined, { "content-type": "text/plain" });
    await cluster.close(path, "abandoned");
  }

  #startModel({ generation }) {
    const { models } = this.plan;
    this.generation = generation;
    this.#events.started.resolve();
    return { script: models[this.#modelCalls++ % models.length], startedAt: this.#execution.now(), chunks: 0, text: "" };
  }
}
