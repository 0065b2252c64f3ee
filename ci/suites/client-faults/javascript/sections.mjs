// For each section of a README, the application around its code blocks, and what that must observe.
//
// A function gets a context and the blocks. It calls `ready()` when the faults may begin. `ticks()` counts until they
// have ended. The promise of an endless loop is not awaited: its rejection fails the suite.
import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { createServer } from "node:http";
import { buffer, text } from "node:stream/consumers";
import { Holdfast } from "@holdfast/client";

import { accessToken } from "../cluster.mjs";
import { readMessages, turnsIn } from "../programs/chat/stored.mjs";
import { until } from "../wait.mjs";

const values = (messages) => messages.map(({ value }) => value);

/** A model whose response outlasts the faults. */
function scriptedModel({ ticks }, onChunk) {
  const model = { text: "" };
  model.output = (async function* () {
    for await (const tick of ticks()) {
      model.text += `${tick} 🙂\n`;
      yield `${tick} 🙂\n`;
      onChunk?.();
    }
    // An attempt may begin after the faults, and would fail without any output.
    model.text += "end";
    yield "end";
  })();
  return model;
}

/** Appends until the faults have ended, and returns all messages of the stream. */
async function feed({ cluster, ticks }, stream) {
  await cluster.send("PUT", stream);
  for await (const tick of ticks()) await cluster.append(stream, { text: `${tick}` });
  return (await cluster.read(stream)).values;
}

/** The record of the only question of a chat. */
async function answerIn({ cluster }, chat) {
  const [{ record }] = turnsIn(await readMessages(cluster, chat));
  return { values: record.values, outcome: record.closeReason };
}

async function sees(seen, expected) {
  await until(`${expected.length} messages`, () => seen().length >= expected.length);
  assert.deepEqual(seen(), expected);
}

/** Checks that the messages of a stream are handled in order: all of them, or else the stream is parked. */
async function handles(context, subscription, stream, handled) {
  const stored = await feed(context, stream);
  const isParked = async () =>
    (await context.cluster.status(subscription)).deferred_streams.some(({ path, parked }) => path === stream && parked);
  await until(`the jobs of ${stream}`, () => handled.size >= stored.length || isParked(), 500);
  assert.deepEqual([...handled.values()], stored.slice(0, handled.size));
}

/** The official client keeps the text of a page. Ours has a code for it, also in the cause of an unknown outcome. */
const isErrorPage = (error) =>
  Boolean(error) && (error.code === "unexpected_response" || error.text?.startsWith("<html>") || isErrorPage(error.cause));

/** Unlike loops and writers, a single call fails with the 403 or 404 page of a proxy, so the application repeats it. */
async function despiteErrorPages(call) {
  for (;;) {
    try {
      return await call();
    } catch (error) {
      if (!isErrorPage(error)) throw error;
    }
  }
}

export const SECTIONS = {
  "README.md": {
    async "A resumable AI chat"(context, backend, page) {
      let model;
      function generate() {
        model = scriptedModel(context, context.ready);
        return model.output;
      }
      const { shutdown, worker } = await backend({ generate }, "{ shutdown, worker }");
      const logged = [];
      await page({ holdfast: context.holdfast, shutdown, worker, console: { log: (line) => logged.push(line) } });
      const { values, outcome } = await answerIn(context, "readme/ann");
      assert.deepEqual(logged, [values.join("")]);
      // The faults can use up the attempts.
      if (outcome !== "failed") assert.deepEqual([logged, outcome], [[model.text], "complete"]);
    },
  },

  "clients/typescript/README.md": {
    async "@holdfast/client"({ ready }, block) {
      const logged = [];
      await block({ console: { log: (line) => logged.push(line) } });
      assert.deepEqual(logged, ["Hello, world (complete)"]);
      ready();
    },

    async "Append and read"(context, block) {
      const logged = [];
      const ended = block({ console: { log: (line) => logged.push(line) } });
      await sees(() => logged, ["hello"]);
      context.ready();
      const stored = await feed(context, "rooms/lobby");
      await context.cluster.close("rooms/lobby");
      await ended;
      assert.deepEqual(logged, stored.map(({ text }) => text));
    },

    async Chat(context, block) {
      let model;
      function generate(messages) {
        assert.deepEqual(messages, [{ role: "user", content: "Why?" }]);
        model = scriptedModel(context, context.ready);
        return model.output;
      }
      const scope = { holdfast: context.holdfast, generate, questionId: "1", shutdown: new AbortController() };
      const shown = await block(scope, "text");
      const { values, outcome } = await answerIn(context, "support/ann");
      assert.equal(shown, values.join(""));
      // The faults can use up the attempts.
      if (outcome !== "failed") assert.deepEqual([shown, outcome], [model.text, "complete"]);
    },

    async Respond(context, block) {
      const model = scriptedModel(context, context.ready);
      const scope = { holdfast: context.holdfast, prompt: "", generate: () => model.output };
      assert.equal(await block(scope, "closeReason"), "complete");
      assert.deepEqual(await context.cluster.read("answers/42"), { values: [...model.text], outcome: "complete" });
    },

    async Attempts(context, block) {
      const { cluster, holdfast } = context;
      await holdfast.subscription("assistant").create({ pattern: "prompts/*", wake_stream: "wake/assistant", start: "now" });
      await cluster.send("PUT", "prompts/1", { id: 1, prompt: "" });
      const shutdown = new AbortController();
      let model;
      async function* generate() {
        const isFirst = !model;
        model = scriptedModel(context, context.ready);
        if (!isFirst) return yield* model.output;
        yield "partial";
        throw new Error("a scripted error of the model");
      }
      const ended = block({ holdfast, generate, shutdown });
      let shown = "";
      for await (const { type, messages } of holdfast.history("replies/1")) {
        shown = type === "deleted" ? "" : shown + values(messages).join("");
      }
      shutdown.abort();
      await ended;
      assert.deepEqual([shown, (await cluster.read("replies/1")).outcome], [model.text, "complete"]);
    },

    async "AI SDK"(context, block) {
      const model = scriptedModel(context);
      const scope = { holdfast: context.holdfast, streamId: "1", sseStream: ReadableStream.from(model.output) };
      const resumed = await block({ ...scope, stopModel: new AbortController() }, "resumed");
      context.ready();
      assert.equal(await text(resumed), model.text);
    },

    /** Each run has a new writer, as after a restart of the application. */
    async Writer({ cluster, holdfast, ticks, ready }, create, write) {
      const runs = [];
      for await (const tick of ticks()) {
        await write({ producer: await create({ holdfast }, "producer") });
        runs[tick] = ["placed", "paid", "packed", "shipped"];
        ready();
      }
      assert.deepEqual((await cluster.read("orders/1")).values.map(({ status }) => status), runs.flat());
    },

    /** Each request is repeated, as by a user who has not seen its response. */
    async "Keys, reads, forks and snapshots"({ cluster, holdfast, ticks, ready }, block) {
      await cluster.send("PUT", "chats/1");
      const sent = [];
      for await (const tick of ticks()) {
        const scope = { holdfast, text: `${tick}`, requestId: `request-${tick}`, summary: tick };
        await despiteErrorPages(() => block(scope));
        await despiteErrorPages(() => block(scope));
        sent.push({ text: scope.text });
        ready();
      }
      assert.deepEqual((await cluster.read("chats/1")).values, sent);
      assert.deepEqual((await cluster.read(`edits/request-${sent.length - 1}`)).values, sent.slice(0, -1));
    },

    /** Reads the stream of "Append and read". */
    async History({ cluster, holdfast, ready }, block) {
      const shown = [];
      const button = {};
      const append = (messages) => { shown.push(...values(messages)); ready(); };
      const prepend = (messages) => shown.unshift(...values(messages));
      await block({ holdfast, saved: undefined, button, append, prepend, clear: assert.fail });
      await button.onclick();
      assert.deepEqual(shown, (await cluster.read("rooms/lobby")).values);
    },

    async Follow(context, block) {
      const shown = {};
      const show = (stream, messages) => (shown[stream] ??= []).push(...values(messages));
      const scope = { holdfast: context.holdfast, saved: undefined, onJoin: null, onLeave: null, show };
      const rooms = ["rooms/a", "rooms/joined"];
      for (const room of rooms) await context.cluster.send("PUT", room);
      void block(scope);
      scope.onJoin("rooms/joined");
      scope.onLeave("rooms/b");
      await until("the first updates", () => rooms.every((room) => shown[room]));
      context.ready();
      await Promise.all(rooms.map(async (room) => sees(() => shown[room], await feed(context, room))));
    },

    async Work(context, block) {
      const sent = new Map();
      const process = new EventEmitter();
      function sendMail(value, { idempotencyKey }) {
        if (!idempotencyKey.startsWith("orders/2")) return;
        sent.set(idempotencyKey, value);
        context.ready();
      }
      const ended = block({ holdfast: context.holdfast, process, sendMail });
      await handles(context, "mailer", "orders/2", sent);
      process.emit("SIGTERM");
      await ended;
    },

    async Webhooks(context, block) {
      const shipped = new Map();
      const ship = (_, value) => { shipped.set(value.text, value); context.ready(); };
      const POST = await block({ holdfast: context.holdfast, ship }, "POST");
      const receiver = createServer(async (request, response) => {
        const body = await buffer(request).catch(() => "");
        const result = await POST(new Request(url, { method: "POST", headers: request.headers, body }));
        response.writeHead(result.status, Object.fromEntries(result.headers)).end(await result.text());
      });
      await once(receiver.listen(0, "127.0.0.1"), "listening");
      const url = `http://127.0.0.1:${receiver.address().port}/`;
      const settings = { type: "webhook", pattern: "parcels/*", webhook: { url }, lease_ttl_ms: 4000 };
      await context.cluster.send("PUT", "__ds/subscriptions/shipping", settings);
      await handles(context, "shipping", "parcels/1", shipped);
    },

    async Tokens(context, block) {
      let refreshes = 0;
      const session = { async refresh() { refreshes++; return { token: accessToken() }; } };
      const holdfast = await block({ Holdfast, urls: context.urls, session }, "holdfast");
      const seen = [];
      void (async () => {
        for await (const { messages } of holdfast.history("users/1")) {
          seen.push(...values(messages));
          context.ready();
        }
      })();
      await sees(() => seen, await feed(context, "users/1"));
      assert(refreshes > 1, "the access token was never refreshed");
    },
  },
};
