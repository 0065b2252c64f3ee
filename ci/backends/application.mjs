// The Node.js process of a measurement. Its argument is a Task of processes.py, which describes the roles.
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import * as systems from "./systems.mjs";

const task = JSON.parse(process.argv[2]);
const system = await systems[task.system](task);
const requests = createInterface(process.stdin).on("close", () => process.exit());
const report = (value) => console.log(JSON.stringify(value));

/** @type {Map<number, Promise<unknown>>} Tokens that are due together share a timer, so that the source costs little. */
const timers = new Map();
let started = 0;

/** @param {number} id */
async function* model(id) {
  if (++started === task.ids.length) report("ready");
  const phase = Math.floor((id * task.phases) / task.ids.length) * (task.interval_ms / task.phases);
  const start = Math.ceil(Date.now() / task.interval_ms) * task.interval_ms + phase;
  for (let index = 0; index < task.length; index++) {
    const due = start + index * task.interval_ms;
    if (due > Date.now() && !timers.has(due)) timers.set(due, sleep(due - Date.now()).then(() => timers.delete(due)));
    await timers.get(due);
    const text = `${due - task.epoch_ms} `;
    yield task.content_type === "text/plain" ? text : { text };
  }
}

const roles = {
  async write() {
    await Promise.all(task.ids.map((id) => system.write(id, model(id))));
    report("done");
  },

  async follow() {
    const delays = [];
    requests.on("line", () => report(delays.splice(0)));
    report("ready");
    await Promise.all(task.ids.map((id) => {
      let previous;
      return system.follow(id, (text) => {
        for (const due of text.trimEnd().split(" ").map(Number)) {
          assert(previous === undefined || due === previous + task.interval_ms, "a token is missing or repeated");
          previous = due;
          delays.push(Date.now() - task.epoch_ms - due);
        }
      });
    }));
  },

  replay() {
    requests.on("line", async () => {
      for (const id of task.ids) assert.equal(await system.replay(id), task.length);
      report("done");
    });
    report("ready");
  },
};
await roles[task.role]();
