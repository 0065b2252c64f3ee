// The Node.js process of a measurement. Its argument is a Task of processes.py, which describes the roles.
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import * as systems from "./systems.mjs";

const task = JSON.parse(process.argv[2]);
const system = await systems[task.system](task);
const requests = createInterface(process.stdin).on("close", () => process.exit());
const report = (value) => console.log(JSON.stringify(value));
const now = () => Number(process.hrtime.bigint() / 1000n) - task.epoch_us;

/** @type {Map<number, Promise<unknown>>} Tokens that are due together share a timer, so that the source costs little. */
const timers = new Map();
let started = 0;

/** @param {number} id */
async function* model(id) {
  if (++started === task.ids.length) report("ready");
  const phase = Math.floor((id * task.phases) / task.ids.length) * (task.interval_ms / task.phases);
  const start = Math.ceil(now() / 1000 / task.interval_ms) * task.interval_ms + phase;
  for (let index = 0; index < task.length; index++) {
    const due = start + index * task.interval_ms;
    const remaining = timers.has(due) ? 0 : due - now() / 1000;
    if (remaining > 0) timers.set(due, sleep(remaining).then(() => timers.delete(due)));
    await timers.get(due);
    const text = `${Math.min(now(), (due + task.max_lateness_ms) * 1000)}:${index} `;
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
      let expected = 0;
      return system.follow(id, (text) => {
        for (const token of text.trimEnd().split(" ")) {
          const [yieldedAt, index] = token.split(":").map(Number);
          assert.equal(index, expected++, "a token is missing or repeated");
          delays.push(now() - yieldedAt);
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
