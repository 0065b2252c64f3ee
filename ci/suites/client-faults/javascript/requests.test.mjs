// In workerd, the requests of a Worker overlap and are cancelled, while they share a client in a module variable.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request as httpRequest } from "node:http";
import { after, describe, it } from "node:test";

import { Holdfast } from "@holdfast/client";
import { startServer } from "@holdfast/server";

import { latch, until } from "../wait.mjs";
import { workerdWith } from "./runtimes.mjs";

/** It only ends a test that hangs. */
const LIMIT = { timeout: 120_000 };

const server = await startServer({ settings: { "subscriptions.webhook_networks": ["127.0.0.1/32"] } });
const holdfast = new Holdfast({ urls: server.urls });
const startWorkerd = await workerdWith("requests-worker.mjs");
const workerd = await startWorkerd(() => {});
let streams = 0;

/** A client in the Worker, with a stream and a link of its own. The link holds the requests that `holds` selects. */
async function startApplication(test, messages = [0]) {
  const stream = `rooms/${streams++}`;
  const body = JSON.stringify(messages);
  await holdfast.fetch(holdfast.url(stream), { method: "PUT", headers: { "content-type": "application/json" }, body });
  const application = { stream, paths: [], held: [], holds: () => false, cancelled: latch() };
  const link = createServer((request, response) => {
    const { method, url, headers } = request;
    if (url === "/cancel") return application.cancelled.then(() => response.end());
    function forward() {
      if (url === "/token") return response.end();
      const upstream = httpRequest(server.urls[0] + url, { method, headers }, (reply) => {
        reply.pipe(response.writeHead(reply.statusCode, reply.headers));
      });
      response.on("close", () => upstream.destroy());
      request.pipe(upstream.on("error", () => response.destroy()));
    }
    application.paths.push(url);
    if (application.holds(url)) application.held.push({ forward, closed: once(response, "close") });
    else forward();
  });
  await once(link.listen(0, "127.0.0.1"), "listening");
  test.after(() => link.close().closeAllConnections());
  const query = new URLSearchParams({ link: `http://127.0.0.1:${link.address().port}`, stream });
  application.call = async (action, flags = "") => {
    const url = `http://127.0.0.1:${workerd.port}/${action}?${query}&${flags}`;
    const response = await fetch(url, { method: "POST", signal: test.signal });
    if (!response.ok) throw new Error(await response.text());
    return response.json();
  };
  application.values = async () => (await holdfast.read(stream)).map(({ value }) => value);
  return application;
}

const toNode = (path) => path !== "/token";
const CALLS = ["append", "read", "respond", "ask", "history", "follow", "resumable", "verify"];
/** An action, and the subrequest during which it meets another request. */
const CASES = [
  ...CALLS.map((action) => [action, "a request to the node", toNode]),
  ["read", "the token function", (path) => path === "/token"],
];

describe("the requests of a Worker", { concurrency: true }, () => {
  after(() => {
    workerd.kill();
    return server.stop();
  });

  for (const [action, subrequest, holds] of CASES) {
    it(`overlap in ${action}, during ${subrequest}`, LIMIT, async (test) => {
      const application = await startApplication(test);
      application.holds = holds;
      const calls = Promise.all([1, 2, 3].map(() => application.call(action)));
      await Promise.race([calls, until("three subrequests", () => test.signal.aborted || application.held.length >= 3)]);
      application.holds = () => false;
      for (const { forward } of application.held) forward();
      await calls;
      await application.call(action);
      if (action === "append") assert.deepEqual(await application.values(), [0, 1, 1, 1, 1]);
    });

    it(`follow one that was cancelled in ${action}, during ${subrequest}`, LIMIT, async (test) => {
      const application = await startApplication(test);
      application.holds = holds;
      const call = application.call(action, "cancellable=true");
      await until("a subrequest", () => application.held.length > 0);
      application.cancelled.resolve();
      assert.equal(await call, "cancelled");
      // workerd closes the subrequests of a request that it cancels.
      await application.held[0].closed;
      application.holds = () => false;
      await application.call(action);
    });
  }

  it("keep the order of their own appends, and merge them", LIMIT, async (test) => {
    const application = await startApplication(test, []);
    await application.call("pipeline");
    assert.deepEqual(await application.values(), [...Array(20).keys()]);
    // The token, two appends, and two requests for the close.
    assert.equal(application.paths.length, 5);
  });

  it("do not disturb the live reads of others with resetToken()", LIMIT, async (test) => {
    const application = await startApplication(test, []);
    const reading = application.call("history");
    await until("the read", () => application.paths.some(toNode));
    await application.call("resetToken");
    await application.call("append");
    assert.equal(await reading, 1);
    assert.equal(application.paths.filter((path) => path.startsWith("/v1/follow")).length, 1);
  });

  it("get an error from the writer of another request", LIMIT, async (test) => {
    const application = await startApplication(test, []);
    await application.call("keepWriter");
    await assert.rejects(application.call("useWriter"), /a writer belongs to the request that has created it/);
    assert.deepEqual(await application.values(), [1]);
  });

  it("do not wait for batchIntervalMs in flush()", LIMIT, async (test) => {
    const application = await startApplication(test, []);
    await application.call("flush");
    assert.deepEqual(await application.values(), [...Array(20).keys()]);
  });

  it("answer a question in at most 50 subrequests with batchIntervalMs", LIMIT, async (test) => {
    const application = await startApplication(test);
    await application.call("answer");
    const chat = holdfast.chat("paced/1");
    // The second answer also loads the conversation.
    for (const id of ["first", "second"]) {
      application.paths.length = 0;
      await chat.ask(id, "why?");
      await until("the end of the wake", async () => {
        const turns = await chat.read();
        const { pending_streams } = await holdfast.subscription("paced").status();
        return turns.at(-1).closeReason && pending_streams === 0;
      });
      const { text, closeReason } = (await chat.read()).at(-1);
      assert.deepEqual([text, closeReason], [`${[...Array(100).keys()].join(" ")} `, "complete"]);
      test.diagnostic(`${application.paths.length} subrequests`);
      assert(application.paths.length <= 50, application.paths.join("\n"));
    }
  });
});
