// A chat that loses data: its first question is trimmed while a reader waits at it, its second answer is trimmed, and it is
// deleted and recreated while the reader waits at its third.
// The suite writes it, because a worker would wait for its deleted answer, and prolong the program.
import { setTimeout as sleep } from "node:timers/promises";

import { latch, until } from "../wait.mjs";

export const LOSSY_CHAT = "lossy";
const RETRY_MS = 200;
/** The append of the last two questions exceeds it, and so trims the first. */
const CHAT_RETENTION = { "stream-retention-bytes": "64" };

const questionsOf = (...ids) => ids.map((id) => ({ id, prompt: id }));
const producer = (seq) => ({ "producer-id": "suite", "producer-epoch": "0", "producer-seq": String(seq) });

export class Losses {
  #execution;
  #cluster;
  #plan;
  #chat;
  /** The endings and deletions that the reader has seen. */
  #seen = [];

  constructor(execution, plan) {
    this.#execution = execution;
    this.#cluster = execution.cluster;
    this.#plan = plan;
    this.#chat = execution.path(LOSSY_CHAT);
    execution.history.losses = this.#seen;
  }

  async run() {
    const client = this.#execution.clients[this.#plan.client];
    const isRunning = this.#plan.lastAnswer === "running";
    const [chat, running] = await Promise.all([
      this.#create(this.#chat, questionsOf("skipped"), CHAT_RETENTION),
      isRunning && this.#create(this.#answer("pending"), ["partial"]),
      this.#storeTrimmedAnswer(),
      this.#create(this.#answer("new"), ["whole"]).then(() => this.#cluster.close(this.#answer("new"))),
    ]);
    const asked = { skipped: latch(), pending: latch() };
    const loseData = async () => {
      await asked.skipped;
      await this.#cluster.send("POST", this.#chat, questionsOf("trimmed", "pending"), { ...chat, ...producer(1) });
      await this.#awaitTrim(this.#chat);
      await Promise.all([client.repeat("turns", { stream: LOSSY_CHAT }), asked.pending.then(() => sleep(this.#plan.delayMs))]);
      await this.#cluster.request("DELETE", this.#chat, undefined, chat);
      if (isRunning) await this.#cluster.request("DELETE", this.#answer("pending"), undefined, running);
      await this.#create(this.#chat, questionsOf("new"));
    };
    await Promise.all([this.#follow(client, asked), loseData()]);
  }

  #answer(id) {
    return `${this.#chat.replace("/", "-answers/")}/${id}`;
  }

  /** Returns the header that names the incarnation. Without it, a request to a frozen node could affect a successor. */
  async #create(stream, values, options) {
    const { headers } = await this.#cluster.send("PUT", `${stream}`, undefined, options);
    const incarnation = { "stream-incarnation": headers.get("stream-incarnation") };
    await this.#cluster.send("POST", stream, values, { ...incarnation, ...producer(0) });
    return incarnation;
  }

  async #storeTrimmedAnswer() {
    const cluster = this.#cluster;
    const stream = this.#answer("trimmed");
    await this.#create(stream, ["Do not "], { "stream-retention-bytes": "8" });
    await cluster.append(stream, "delete it.");
    await cluster.close(stream);
    await this.#awaitTrim(stream);
  }

  async #awaitTrim(stream) {
    const isTrimmed = async () => parseInt((await this.#cluster.send("HEAD", stream)).headers.get("stream-earliest-offset"), 10);
    await until(`the trim of ${stream}`, isTrimmed);
  }

  /** After an error, it resumes as a page does. */
  #follow(client, asked) {
    let after, text;
    const isDone = () => this.#seen.at(-1)?.id === "new";
    const event = ({ question, answer, deleted }) => {
      if (question) text = "";
      asked[question?.id]?.resolve();
      if (answer) text = (answer.discard ? "" : text) + answer.text;
      if (answer?.closeReason) this.#seen.push({ id: answer.id, text, outcome: answer.closeReason });
      if (deleted) this.#seen.push("deleted");
      if (answer?.closeReason || deleted) after = answer?.next;
      return isDone();
    };
    return until(`the successor of ${this.#chat}`, async () => {
      await client.call("events", { stream: LOSSY_CHAT, after }, { event });
      return isDone();
    }, RETRY_MS);
  }
}
