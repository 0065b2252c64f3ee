// Runtimes in which a global of Node.js exists, but does not work. The server is a mock.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { describe, it } from "node:test";
import { promisify } from "node:util";

/** Runs in a process of its own, because the package inspects the globals when it is loaded. */
async function application(install, afterStart) {
  // Node.js loads these on their first use, and needs its own globals for that.
  void [Response, Headers];
  const { stdout } = process;
  const stub = () => {
    throw new Error("unsupported");
  };
  install(stub);
  const { Holdfast } = await import("@holdfast/client");
  const headers = { "stream-next-offset": "00000000000000000009~1", "stream-incarnation": "1" };
  function fetch(url, { body }) {
    if (!url.includes("/v1/append")) return new Response(null, { status: 204, headers });
    const lines = JSON.parse(body).items.map((_, index) => `${JSON.stringify({ index, status: 200, headers })}\n`);
    return new Response(lines.join(""), { headers: { "content-type": "application/x-ndjson" } });
  }
  const client = new Holdfast({ urls: "http://127.0.0.1", fetch });
  const writers = ["a", "b", "c"].map((name) => client.writer(`stubs/${name}`));
  const outcomes = new Set();
  // More rounds than the client has connections, each of which must be released.
  for (let round = 0; round < 10; round++) {
    if (round === 5) afterStart(stub);
    const results = await Promise.allSettled(writers.map((writer) => writer.append(round)));
    for (const { status } of results) outcomes.add(status);
  }
  stdout.write([...outcomes].join());
}

/** The process fails if an append stays pending, because it then has nothing left to wait for. */
async function outcomesWith(install, afterStart = () => {}) {
  const code = `await (${application})(${install}, ${afterStart});`;
  const options = { cwd: new URL(".", import.meta.url), timeout: 60_000 };
  const { stdout } = await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", code], options);
  return stdout;
}

const RUNTIMES = {
  "setImmediate throws": (stub) => (globalThis.setImmediate = stub),
  "setImmediate does nothing": () => (globalThis.setImmediate = () => {}),
  "eventLoopUtilization throws": (stub) => (performance.eventLoopUtilization = stub),
  "process has no versions, and each call of setImmediate would be reported": () => {
    const { exit } = process;
    globalThis.setImmediate = () => exit(1);
    globalThis.process = Object.create(process, { versions: { value: undefined } });
  },
};

describe("stubs of globals", () => {
  for (const [name, install] of Object.entries(RUNTIMES)) {
    it(`stores appends if ${name}`, async () => assert.equal(await outcomesWith(install), "fulfilled"));
  }

  it("rejects appends once no timer can be set", async () => {
    const outcomes = await outcomesWith(() => {}, (stub) => (globalThis.setTimeout = stub));
    assert.equal(outcomes, "fulfilled,rejected");
  });
});
