// Checks that a current worker finishes an answer that a worker of an earlier release began before it was killed.
//   node check.mjs PYTHON OLD_TYPESCRIPT NEW_TYPESCRIPT OLD_PYTHON NEW_PYTHON
// It runs in the root of the checkout. The packages are directories of ci/suites/typescript-client/build, and Python's
// `src`.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { after, describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath, pathToFileURL } from "node:url";

const [python, oldTypeScript, newTypeScript, oldPython, newPython] = process.argv.slice(2);
const file = (name) => fileURLToPath(new URL(name, import.meta.url));

const { startServer } = await import(pathToFileURL("packaging/npm/index.js"));
const server = await startServer();

async function clientOf(directory) {
  const { Holdfast } = await import(pathToFileURL(`${directory}/dist/index.js`));
  return new Holdfast({ urls: server.url });
}

const clients = [await clientOf(oldTypeScript), await clientOf(newTypeScript)];

/** Each returns the program, arguments and environment of a worker. */
const LANGUAGES = {
  typescript: (args, isOld) => [process.execPath, [file("worker.mjs"), ...args, isOld ? oldTypeScript : newTypeScript]],
  python: (args, isOld) => [python, ["-B", file("worker.py"), ...args], { PYTHONPATH: isOld ? oldPython : newPython }],
};

function startWorker(test, language, role) {
  const [program, args, env] = LANGUAGES[language]([server.url, language, role], role === "begin");
  const child = spawn(program, args, { env: { ...process.env, ...env }, stdio: "inherit" });
  test.after(() => child.kill("SIGKILL"));
  return child;
}

/** Shows a response as a page does. */
function show(client, stream, signal) {
  const page = { text: "" };
  async function follow() {
    for await (const { type, messages, closeReason } of client.history(stream, { signal })) {
      if (type === "deleted") page.text = "";
      page.text += messages.map(({ value }) => value).join("");
      page.closeReason = closeReason;
    }
  }
  void follow();
  return page;
}

/** Waits for a condition, which the worker must live to bring about. */
async function until(test, worker, condition) {
  while (!(await condition())) {
    assert.equal(worker.exitCode, null, "the worker has exited");
    await sleep(50, undefined, { signal: test.signal });
  }
}

describe("an answer of a killed worker of the earlier release", { concurrency: true }, () => {
  after(() => server.stop());

  for (const language of Object.keys(LANGUAGES)) {
    it(`is finished by a current one in ${language}`, { timeout: 180_000 }, async (test) => {
      const [old] = clients;
      const answer = `${language}-answers/1/a`;
      const config = { pattern: `${language}/*`, wake_stream: `wake/${language}`, fork_start: "fork_offset" };
      const subscription = await old.subscription(language).create({ ...config, lease_ttl_ms: 3000 });
      await old.writer(`${language}/1`, { create: true }).append({ id: "a", prompt: "why?" });
      const pages = clients.map((client) => show(client, answer, test.signal));

      const first = startWorker(test, language, "begin");
      await until(test, first, () => pages.every(({ text }) => text === "The old worker "));
      first.kill("SIGKILL");
      await once(first, "exit");

      const second = startWorker(test, language, "finish");
      await until(test, second, () => pages.every(({ closeReason }) => closeReason));
      // These readers begin after the end.
      pages.push(...clients.map((client) => show(client, answer, test.signal)));
      await until(test, second, () => pages.every(({ closeReason }) => closeReason));
      for (const page of pages) assert.deepEqual(page, { text: "The new answer", closeReason: "complete" });
      await until(test, second, async () => (await subscription.status()).pending_streams === 0);
    });
  }
});
