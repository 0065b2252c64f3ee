// The chat of a program: its workers of `answer()`, their scripted model, and the calls of `chat()`.
import { setTimeout as sleep } from "node:timers/promises";

import { ScriptedError } from "../application.mjs";
import { latch, until } from "../wait.mjs";
import { TEXTS } from "../workload.mjs";
import { CLIENTS } from "./generator.mjs";

const STREAM = "chats/1";
const RETRY_MS = 200;

export class Chat {
  #execution;
  #plan;
  #fields;
  /** The calls of the model, the turns that each reader has assembled, and the stored turns. */
  #record = { models: [], followed: [], turns: [] };

  constructor(execution, plan) {
    this.#execution = execution;
    this.#plan = plan;
    this.#fields = { stream: STREAM, subscription: `${execution.name}-chats` };
    execution.history.chat = this.#record;
  }

  async run() {
    const finished = latch();
    const start = async ({ op, atMs, client, question }) => {
      await sleep(atMs);
      const caller = this.#execution.clients[client];
      if (op === "answer") await this.#answer(caller, finished);
      else if (op === "events") await this.#follow(caller);
      else await caller.repeat(op, { ...this.#fields, question });
    };
    const runSteps = (areWorkers) => Promise.all(this.#plan.steps.filter(({ op }) => (op === "answer") === areWorkers).map(start));
    // A reader returns when all answers have ended.
    await Promise.all([runSteps(true), runSteps(false).then(finished.resolve)]);
    await this.#execution.clients[CLIENTS[0]].repeat("turns", this.#fields);
    await this.#readStoredTurns();
  }

  /** A worker is started again if a fault has prevented its subscription. */
  #answer(client, finished) {
    const callbacks = { stopped: () => finished, generate: (request) => this.#generate(request), next: (index) => this.#next(index, finished) };
    const work = () => client.call("answer", { ...this.#fields, stream: "chats/*", contentType: this.#plan.contentType }, callbacks);
    return until(`a worker of ${this.#fields.subscription}`, async () => !(await work()).error, RETRY_MS);
  }

  /** Returns the number by which the driver asks for the chunks. */
  #generate({ question, messages }) {
    const { models } = this.#record;
    const { chunks, failsOnce, retractsAt, fallsSilent } = this.#plan.questions.find(({ id }) => id === question);
    const fails = failsOnce && !models.some((model) => model.question === question);
    return models.push({ question, messages, remaining: chunks, fails, retractsAt, fallsSilent, text: "" }) - 1;
  }

  async #next(index, finished) {
    const { random } = this.#execution;
    const model = this.#record.models[index];
    await sleep(random.below(100));
    if (model.remaining === model.retractsAt && model.retracted === undefined) {
      model.retracted = model.text;
      model.text = "";
      return { type: "reset-step" };
    }
    if (model.remaining === 0 && model.fallsSilent) await finished;
    if (model.remaining === 0 && model.fails) throw new ScriptedError("the model has failed");
    model.isComplete = model.remaining === 0;
    if (model.isComplete) return null;
    const chunk = `[${index}.${model.remaining--}]${random.pick(TEXTS)}`;
    model.text += chunk;
    return chunk;
  }

  /** Reads as a page does: after an error, and after some answers, it resumes behind the last one that has ended. */
  async #follow(client) {
    const turns = [];
    this.#record.followed.push(turns);
    let after, current;
    const event = ({ question, answer }) => {
      if (question) current = { id: question.id, text: "" };
      if (!answer) return false;
      current.text = (answer.discard ? "" : current.text) + answer.text;
      if (!answer.closeReason) return false;
      turns.push({ ...current, outcome: answer.closeReason });
      after = answer.next;
      return turns.length >= this.#plan.questions.length || this.#execution.random.chance(0.3);
    };
    await until(`the answers of ${this.#fields.subscription}`, async () => {
      await client.call("events", { ...this.#fields, after }, { event });
      return turns.length >= this.#plan.questions.length;
    }, RETRY_MS);
  }

  async #readStoredTurns() {
    const { cluster, path } = this.#execution;
    for (const { id } of (await cluster.read(path(STREAM))).values) {
      const { values, outcome } = await cluster.read(`${path(STREAM).replace("/", "-answers/")}/${id}`);
      const kept = values.slice(values.findLastIndex((value) => value.type === "reset-step") + 1);
      this.#record.turns.push({ id, text: kept.join(""), outcome });
    }
  }
}
