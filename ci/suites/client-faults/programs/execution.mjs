// Runs one program in a driver, and records the history for checker.mjs.
import { setTimeout as sleep } from "node:timers/promises";

import { seeded } from "../random.mjs";
import { Chat } from "./chat/chat.mjs";
import { Client } from "./client.mjs";
import { CLIENTS } from "./generator.mjs";
import { runLoop } from "./loop.mjs";
import { Losses } from "./losses.mjs";
import { Pools } from "./pools.mjs";
import { Question } from "./question.mjs";
import { Room } from "./room.mjs";

const byName = (names, make) => Object.fromEntries(names.map((name) => [name, make(name)]));

const STEPS = {
  create: ({ rooms }, client, step) => rooms[step.stream].create(step),
  append: ({ rooms }, client, step) => rooms[step.stream].append(client, step),
  write: ({ rooms }, client, step) => rooms[step.stream].write(client, step),
  read: ({ rooms }, client, step) => rooms[step.stream].read(client, step),
  loop: runLoop,
  ask: ({ questions }, client, step) => questions[step.stream].ask(client, step),
  stop: ({ questions }, client, step) => questions[step.stream].stop(client, step),
  revoke: ({ questions, pools }, client, step) => pools.revoke(questions[step.stream].generation),
  deploy: ({ pools }, client, step) => pools.deploy(client, step),
  reset: (_, client, step) => client.resetToken(step.changesUser),
  fault: (_, client, step) => sleep(step.durationMs).then(client.beginFault(step.fault)),
};

export class Execution {
  #startedAt = performance.now();

  constructor({ name, application, cluster, program }) {
    Object.assign(this, { name, application, cluster, program });
    this.history = { program, calls: [], appends: [], readers: [], streams: {}, leftOpen: [] };
    this.random = seeded(program.seed, "execution");
    this.clients = byName(CLIENTS, (client) => new Client(this, client));
    this.rooms = byName(program.rooms, (stream) => new Room(this, stream));
    this.questions = Object.fromEntries(program.questions.map((plan) => [plan.stream, new Question(this, plan)]));
    this.pools = new Pools(this);
  }

  /** Makes a name of the program unique in the cluster and the driver. */
  path = (name) => `programs/${this.name}/${name}`;

  /**
   * The turns of a chat run in order, so on a slow machine they may together outlast a deadline. Only the first call of
   * the model for each turn counts, so that endless attempts still time out.
   */
  progress = () => new Set(this.history.chat?.models.map(({ question, prompt }) => `${question} ${prompt}`)).size;

  /** One process takes all times, so they order the events of a history. */
  now() {
    return performance.now() - this.#startedAt;
  }

  begin(fields) {
    const { calls } = this.history;
    calls.push({ label: `${this.name}#${calls.length}`, ...fields, beganAt: this.now() });
    return calls.at(-1);
  }

  end(call, { result, error }) {
    Object.assign(call, { result, error, endedAt: this.now() });
  }

  async run() {
    const { program, cluster, history, pools } = this;
    const [clients, questions] = [Object.values(this.clients), Object.values(this.questions)];
    const all = (items, run) => Promise.all(items.map(run));
    await all(clients, (client) => client.connect());
    if (program.hasJobs) await pools.subscribe();

    const runSteps = (areLoops) => all(program.steps.filter(({ op }) => (op === "loop") === areLoops), (step) => this.#step(step));
    // Loops end with their streams, which are closed once nothing writes any more.
    const closeStreams = async () => {
      if (program.hasJobs) await pools.finish();
      await Promise.all([all(questions, (question) => question.finish()), all(program.rooms, (room) => cluster.close(this.path(room)))]);
    };
    const chat = program.chat && new Chat(this, program.chat);
    const losses = program.chat && new Losses(this, program.chat.losses);
    await Promise.all([runSteps(true), runSteps(false).then(closeStreams), chat?.run(), losses?.run()]);
    // These include the workers that were spawned.
    await all(Object.values(this.clients), (client) => client.call("disconnect", {}));
    await all([...program.rooms, ...Object.keys(this.questions)], async (stream) => {
      history.streams[stream] = await cluster.read(this.path(stream));
    });
  }

  async #step(step) {
    await sleep(step.atMs);
    if (step.after) await this.questions[step.stream].reached(step.after);
    if (step.delayMs) await sleep(step.delayMs);
    await STEPS[step.op](this, this.clients[step.client], step);
  }
}
