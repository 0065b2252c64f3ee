// The workers of `answer()` for the chat of a program, and their deaths.
import { latch, until } from "../../wait.mjs";
import { LEASE_MS, SLOW_FACTOR, SLOW_MS } from "../pools.mjs";
import { planOf } from "./generator.mjs";
import { Model } from "./model.mjs";
import { readMessages, readScratch } from "./stored.mjs";

const PATTERN = "chats/*";
const RETRY_MS = 200;

export class Workers {
  #execution;
  #plan;
  #record;
  #chat;
  #subscription;
  #deaths;
  #models = [];
  #finished = latch();
  #running = [];
  #slowTimer;

  constructor(execution, { stream, subscription }) {
    this.#execution = execution;
    this.#plan = execution.program.chat;
    this.#record = execution.history.chat;
    this.#chat = execution.path(stream);
    this.#subscription = subscription;
    this.#deaths = [...this.#plan.deaths];
  }

  /** `answer()` creates its subscription, but each death would then cost the default lease. */
  async subscribe() {
    if (this.#plan.deaths.length === 0) return;
    const { cluster, path } = this.#execution;
    const address = `__ds/subscriptions/${this.#subscription}`;
    await cluster.send("PUT", address, {
      type: "pull-wake",
      pattern: path(PATTERN),
      wake_stream: `wake/${this.#subscription}`,
      start: "earliest",
      fork_start: "fork_offset",
      lease_ttl_ms: LEASE_MS,
      max_attempts: 1_000_000,
    });
    const relax = () => cluster.request("PATCH", address, { lease_ttl_ms: SLOW_FACTOR * LEASE_MS });
    this.#slowTimer = setTimeout(relax, SLOW_MS);
  }

  start(owner) {
    this.#running.push(this.#run(owner));
  }

  /** Shuts the workers down when they have acknowledged all jobs. */
  async finish() {
    const isIdle = async () => (await this.#execution.cluster.status(this.#subscription)).pending_streams === 0;
    await until(`the jobs of ${this.#subscription}`, isIdle, RETRY_MS, this.#execution.progress);
    clearTimeout(this.#slowTimer);
    this.#finished.resolve();
    // A worker may still die, and add its replacement.
    for (const running of this.#running) await running;
  }

  async #run(owner) {
    const death = this.#deaths.shift();
    const client = death ? await owner.spawn() : owner;
    const died = latch();
    let occurrences = 0;
    const onEvent = (event) => {
      if (event === death?.after && ++occurrences === death.occurrence) client.scheduleDeath(death, onDeath);
    };
    const onDeath = () => {
      const diedAt = this.#execution.now();
      for (const model of this.#record.models) if (model.client === client.name) model.diedAt = diedAt;
      died.resolve();
      this.#running.push(this.#recordDeath());
      // A supervisor restarts the worker.
      this.start(owner);
    };
    const stopped = Promise.race([this.#finished, died]);
    const callbacks = {
      stopped: () => stopped,
      generate: (request) => this.#generate(request, client, { finished: stopped, onEvent }),
      next: (number) => this.#models[number].next(),
      step: ({ model, ...step }) => this.#models[model].step(step),
      stepped: ({ model, result }) => this.#models[model].stepped(result),
    };
    const fields = { stream: PATTERN, subscription: this.#subscription, contentType: this.#plan.contentType };
    const work = async () => client.isDead || !(await client.call("answer", fields, callbacks)).error;
    onEvent("start");
    // A worker is started again if a fault has prevented its subscription.
    await until(`a worker of ${this.#subscription}`, work, RETRY_MS, this.#execution.progress);
  }

  /** Keeps what the worker has left behind, for the coverage. */
  async #recordDeath() {
    const { cluster } = this.#execution;
    const reads = [readMessages(cluster, this.#chat), readScratch(cluster, this.#chat)];
    const [messages, scratch] = await Promise.all(reads);
    this.#record.deaths.push({ messages, scratch });
  }

  /** Returns the number by which the driver names this call of the model. */
  async #generate(request, client, hooks) {
    const execution = this.#execution;
    const { models } = this.#record;
    const { question, turns } = request;
    // A decision continues the answer to this question.
    const { prompt } = turns.findLast(({ decisions }) => !decisions);
    const plan = planOf(this.#plan, prompt);
    const script = turns.at(-1).decisions ? plan.continuation : plan.script;
    const isFirst = !models.some((model) => model.question === question && model.prompt === prompt);
    const number = models.length;
    const beganAt = execution.now();
    const record = { ...request, number, prompt, life: plan.life, client: client.name, beganAt, values: [], tools: [] };
    if (client.isDead) record.diedAt = beganAt;
    models.push(record);
    this.#models.push(new Model(execution, record, { script, isFirst, ...hooks }));
    if (this.#plan.deletion && plan.life === 0) {
      // The checker cannot read a deleted chat later.
      const messages = await readMessages(execution.cluster, this.#chat);
      if (!execution.history.calls.some(({ op }) => op === "delete")) record.stored = messages;
    }
    return number;
  }
}
