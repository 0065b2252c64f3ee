// Calls the functions of one recipe of docs/guides/patterns.md for test_patterns.py. pattern_driver.py is its counterpart.
// Each line of the input is a function's name and arguments in JSON, and each line of the output is a result.
import { appendFileSync, existsSync, writeFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const name = process.argv[2];
const recipe = await import(pathToFileURL(`${name.replace("_", "-")}.js`));
const leaving = new AbortController();

/** Records the call, and fails as the value says. */
async function handle(value, key) {
  appendFileSync(`${name}.calls`, `${JSON.stringify({ key, value, time: Date.now() / 1000 })}\n`);
  if (value === "throw") throw new Error("scripted failure");
  if (value === "crash" || (value === "crash once" && !existsSync(`${name}.crashed`))) {
    writeFileSync(`${name}.crashed`, "");
    process.kill(process.pid, "SIGKILL");
  }
}

const commands = {
  ...recipe,
  work: (...options) => void recipe.work(handle, ...options),
  stay: (room, user) => void recipe.stay(room, user, leaving.signal),
  leave: () => leaving.abort(),
  online: async (room) => [...(await recipe.online(room))].sort(),
};

for await (const line of createInterface({ input: process.stdin })) {
  const [command, ...parameters] = JSON.parse(line);
  const result = await commands[command](...parameters);
  console.log(JSON.stringify(result ?? null));
}
// The input ends with the test's process, which a worker must not outlive.
process.exit();
