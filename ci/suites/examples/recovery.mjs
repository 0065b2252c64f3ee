// The example chat-workers across an undo, a rollback and a move to another cluster.
import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { Server } from "./client.mjs";
import { blocks, freePort, Program, until } from "./programs.mjs";

/** @typedef {{offset: string, next: string, time: string, value: {question?: string, answer?: string}}} Envelope */

/** An upper bound for a restore, which first waits 30 s for heartbeats, on a loaded machine. */
const TIMEOUT_S = 180;
const ROOMS = ["ann", "ben", "eve"];

/**
 * Starts an S3 server, and returns the settings of a node that keeps its backup there.
 * @param {string} root
 * @param {NodeJS.ProcessEnv} env
 */
async function startObjectStore(root, env) {
  const port = await freePort();
  const endpoint = `http://127.0.0.1:${port}`;
  new Program(`ci/harness/s3/moto ${port}`, root, env);
  await until(() => fetch(`${endpoint}/streams`, { method: "PUT" }).then(({ ok }) => ok, () => false), TIMEOUT_S);
  const secret = fileURLToPath(new URL("s3-secret", import.meta.url));
  writeFileSync(secret, "test", { mode: 0o600 });
  const credentials = { access_key_id: "test", secret_access_key: `file:${secret}` };
  return {
    cold: { backend: "s3", backup_retention: "1h" },
    s3: { bucket: "streams", endpoint, addressing: "path", region: "us-east-1", ...credentials },
  };
}

/** @param {Server[]} nodes */
async function start(nodes) {
  await Promise.all(nodes.map((node) => node.start()));
  await Promise.all(nodes.map((node) => node.ready()));
}

/**
 * Each operation makes a new incarnation, in which the messages must keep their positions.
 * @param {Envelope} message
 * @returns {Envelope}
 */
function withoutIncarnation(message) {
  const [offset, next] = [message.offset, message.next].map((qualified) => qualified.split("~")[0]);
  return { ...message, offset, next };
}

/** The rooms, their workers, and what both must never lose or repeat. */
class Chat {
  /** @type {Program[]} */
  workers = [];
  /** @type {Record<string, string[]>} */
  questions = Object.fromEntries(ROOMS.map((room) => [room, []]));
  /** @type {Record<string, Envelope[]>} The messages that were last read. */
  seen = {};
  /** @type {Map<string, number>} How often each acknowledged question was handed to a worker. */
  finished = new Map();

  /** @param {string} url */
  constructor(url) {
    this.url = url;
  }

  /** @param {string} question */
  #runsOf(question) {
    return this.workers.map(({ output }) => output).join("").split(`is answering "${question}"`).length - 1;
  }

  /**
   * Asks in every room, and returns once a worker has begun to answer.
   * @param {string} topic
   */
  async ask(topic) {
    for (const room of ROOMS) {
      const question = `${topic}, ${room}?`;
      const headers = { "content-type": "application/json", "stream-create": "true" };
      const body = JSON.stringify({ question });
      const response = await fetch(`${this.url}/v1/stream/support/${room}`, { method: "POST", headers, body });
      assert(response.ok, await response.text());
      this.questions[room].push(question);
    }
    await until(() => ROOMS.some((room) => this.#runsOf(this.questions[room].at(-1))), TIMEOUT_S);
  }

  /**
   * @param {string} room
   * @returns {Promise<Envelope[]>}
   */
  async #read(room) {
    const response = await fetch(`${this.url}/v1/stream/support/${room}?envelope=true`);
    return response.ok ? response.json() : [];
  }

  async #isIdle() {
    const response = await fetch(`${this.url}/v1/stream/__ds/subscriptions/support-bot`);
    const { streams = [] } = await response.json();
    for (const room of ROOMS) {
      const acked = streams.find(({ path }) => path === `support/${room}`)?.acked_offset;
      if (!acked || acked !== (await this.#read(room)).at(-1)?.next) return false;
    }
    return true;
  }

  /**
   * Waits until all messages are acknowledged, and checks the rooms.
   * @param {string} after
   */
  async check(after) {
    const output = () => this.workers.map((worker) => worker.output.slice(-1500)).join("");
    await until(() => this.#isIdle(), TIMEOUT_S).catch(() => assert.fail(`jobs remain after ${after}:\n${output()}`));
    for (const room of ROOMS) {
      const messages = (await this.#read(room)).map(withoutIncarnation);
      const earlier = this.seen[room] ?? [];
      const actual = {
        after,
        earlier: messages.slice(0, earlier.length),
        answers: messages.flatMap(({ value }) => value.answer ?? []),
      };
      const answers = this.questions[room].map((question) => `You asked: ${question}`);
      assert.deepEqual(actual, { after, earlier, answers });
      assert(messages.every(({ time }) => time), `a message has no commit time after ${after}`);
      this.seen[room] = messages;
    }
    for (const question of Object.values(this.questions).flat()) {
      const runs = this.#runsOf(question);
      assert.equal(runs, this.finished.get(question) ?? runs, `the finished job "${question}" ran after ${after}`);
      this.finished.set(question, runs);
    }
  }
}

/** @param {{root: string, folder: string, env: NodeJS.ProcessEnv}} options */
export async function chatRecovery({ root, folder, env }) {
  const [setup, startWorkers] = blocks(join(folder, "README.md"));
  const old = await Server.create("chat-old", await startObjectStore(root, env));
  await start([old]);
  const chat = new Chat(old.url);
  const spawn = (command) => {
    return new Program(`set -e\n${command}`, folder, { ...env, NODES: chat.url, HOLDFAST_URL: chat.url });
  };
  const run = (command) => spawn(command).succeeds();
  const config = `--config '${old.data}.toml'`;
  await run(`${setup}\nholdfast backup now`);
  chat.workers.push(...startWorkers.split("\n").map(spawn));
  await chat.ask("First");
  await chat.check("the start");

  // Each operation meets finished jobs, and jobs in progress.
  const beforeDeletion = new Date().toISOString();
  await chat.ask("During the deletion");
  for (const room of ROOMS) assert((await fetch(`${old.url}/v1/stream/support/${room}`, { method: "DELETE" })).ok);
  await run(`holdfast backup now; holdfast backup extract support/ --since ${beforeDeletion} ${config}`);
  await chat.check("the undo");

  await chat.ask("During the rollback");
  const beforeMistake = new Date().toISOString();
  await run("holdfast stream delete support/ann; holdfast backup now");
  await old.stop();
  rmSync(old.data, { recursive: true });
  await run(`holdfast restore --yes --at ${beforeMistake} ${config}`);
  await start([old]);
  await chat.check("the rollback");

  const nodes = await Server.cluster("chat-new", 3, { "cluster.groups": 16 });
  await start(nodes);
  const move = `holdfast stream copy '*' --from ${old.url} --url ${nodes[0].url} --subscriptions --mirror --yes`;
  await chat.ask("During the first pass");
  await run(move);
  await chat.check("the first pass");
  await chat.ask("Before the last pass");
  // The guide stops the workers of the old cluster here. Killing them leaves their jobs unfinished.
  await Promise.all(chat.workers.map((worker) => worker.kill()));
  chat.url = nodes[0].url;
  chat.workers.push(...startWorkers.split("\n").map(spawn));
  await run(move);
  await old.kill();
  await run("holdfast subscription resume support-bot");
  await chat.ask("After the move");
  await chat.check("the move");

  // Any operation may fall between a reply and its acknowledgement. A replay repeats such a job of each era: the keys
  // of their replies must have survived.
  chat.finished.clear();
  await run("holdfast subscription seek support-bot support/ann --offset=-1");
  await chat.check("a replay");
  assert(chat.finished.get(chat.questions.ann[0]) > 1, "the replay has repeated no job");
  await Promise.all([...chat.workers, ...nodes].map((program) => program.kill()));
}
