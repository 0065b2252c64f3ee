// The chat of a program: the calls of `chat()`, its deletion and its successor.
import { setTimeout as sleep } from "node:timers/promises";

import { latch, until } from "../../wait.mjs";
import { CLIENTS } from "../generator.mjs";
import { LAST_QUESTION, promptOf } from "./generator.mjs";
import { APPROVAL_CALL } from "./model.mjs";
import { readMessages, readScratch, turnsIn } from "./stored.mjs";
import { Workers } from "./workers.mjs";

const STREAM = "chats/1";
const RETRY_MS = 200;
/** A repetition would get these errors again. The checker judges them. */
export const CONFLICTS = ["question_exists", "parent_not_found", "already_decided", "call_not_open"];

export class Chat {
  #execution;
  #plan;
  #fields;
  /** The calls of the model, what each reader has assembled, and finally the stored messages and other streams. */
  #record = { models: [], deaths: [], readers: [], messages: [], scratch: [] };
  /** The index of the plan whose steps may begin. */
  #life = 0;

  constructor(execution, plan) {
    this.#execution = execution;
    this.#plan = plan;
    this.#fields = { stream: STREAM, subscription: `${execution.name}-chats` };
    execution.history.chat = this.#record;
  }

  async run() {
    const { cluster, clients, path } = this.#execution;
    const workers = new Workers(this.#execution, this.#fields);
    await workers.subscribe();
    await Promise.all([
      ...this.#plan.workers.map((step) => this.#at(step, (client) => workers.start(client))),
      ...this.#plan.readers.map((step) => this.#at(step, (client) => this.#follow(client))),
      this.#runLives(),
    ]);
    await Promise.all([workers.finish(), clients[CLIENTS[0]].repeat("turns", this.#fields)]);
    this.#record.messages = await readMessages(cluster, path(STREAM));
    this.#record.scratch = await readScratch(cluster, path(STREAM));
  }

  async #at({ atMs, client }, run) {
    await sleep(atMs);
    await run(this.#execution.clients[client]);
  }

  async #runLives() {
    const { deletion } = this.#plan;
    const replace = async (client) => {
      await client.repeat("delete", this.#fields);
      this.#life = 1;
      await this.#runLife(1);
    };
    await Promise.all([this.#runLife(0), deletion && this.#at(deletion, replace)]);
    const input = promptOf(LAST_QUESTION, this.#life);
    await this.#execution.clients[CLIENTS[1]].repeat("question", { ...this.#fields, question: LAST_QUESTION, input });
  }

  /** The steps of a deleted chat are dropped, unless they have begun. */
  async #runLife(life) {
    const { questions, steps } = this.#plan.lives[life];
    const asked = Object.fromEntries(questions.map(({ id }) => [id, latch()]));
    const isOver = () => this.#life !== life;
    const call = (client, op, fields) => until(`${op} in ${this.#fields.subscription}`, async () => {
      if (isOver()) return true;
      const { error } = await client.call(op, { ...this.#fields, ...fields });
      return !error || CONFLICTS.includes(error.code);
    }, RETRY_MS);

    const ask = async (client, { question, isRival }) => {
      const { parent, hasJsonInput } = questions.find(({ id }) => id === question);
      const text = promptOf(question, life, isRival);
      await asked[parent];
      await call(client, "question", { question, parent, input: hasJsonInput ? { text, data: [life, null] } : text });
      asked[question].resolve();
    };
    // Both clients wait for the same moment, so that their decisions race.
    const endings = {};
    const decide = async (client, { question, approved, delayMs }) => {
      endings[question] ??= asked[question].then(() => this.#awaitRecord(question, isOver));
      await endings[question];
      await sleep(delayMs);
      await call(client, "decide", { question, decisions: [{ toolCallId: APPROVAL_CALL, approved }] });
    };
    const other = (client, { op, question }) => call(client, op, { question });
    const runStep = (step) => this.#at(step, (client) => ({ question: ask, decide }[step.op] ?? other)(client, step));
    await Promise.all(steps.map(runStep));
  }

  #awaitRecord(question, isOver) {
    const { cluster, path, progress } = this.#execution;
    const hasRecord = async () =>
      turnsIn(await readMessages(cluster, path(STREAM))).some(({ id, record }) => id === question && record);
    return until(`the record of ${question} in ${path(STREAM)}`, () => isOver() || hasRecord(), RETRY_MS, progress);
  }

  /** Reads as a page does: after an error, and after some answers, it resumes behind the last one that has ended. */
  async #follow(client) {
    const reader = { turns: [], discarded: [] };
    this.#record.readers.push(reader);
    const isDone = () => reader.turns.at(-1)?.id === LAST_QUESTION;
    let after, current;
    const event = ({ question, answer, deleted }) => {
      if (deleted) {
        reader.discarded.push(...reader.turns.splice(0));
        after = undefined;
      }
      if (question) current = { id: question.id, prompt: question.prompt, text: "" };
      if (!answer) return false;
      current.text = (answer.discard ? "" : current.text) + answer.text;
      if (!answer.closeReason) return false;
      reader.turns.push({ ...current, outcome: answer.closeReason, finishReason: answer.finishReason ?? null });
      after = answer.next;
      return isDone() || this.#execution.random.chance(0.3);
    };
    await until(`the answers of ${this.#fields.subscription}`, async () => {
      await client.call("events", { ...this.#fields, after }, { event });
      return isDone();
    }, RETRY_MS, this.#execution.progress);
  }
}
