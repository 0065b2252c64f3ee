// What ends the attempts of an answer, and what survives them.
import assert from "node:assert/strict";
import { it } from "node:test";

import { FailResponse, requireFinished } from "@holdfast/client";

import { answersOf, AS_JSON, chatWith, echo, ended, isEndOf, leftovers, namesBelow, take, work, workUntilDeath } from "./chats.mjs";
import { during, gate, read } from "./cluster.mjs";
import { never } from "./servers.mjs";

const resultOf = (output, toolCallId = "call") => ({ type: "tool-output-available", toolCallId, output });
const withStatus = (status, message = "refused") => Object.assign(new Error(message), { status });
const outcomes = async (chat) => (await chat.read()).map(({ closeReason, finishReason, rejected }) => [closeReason, finishReason, rejected]);
/** The claim with the stage that follows a tool. */
const TOOL_CLAIM = /"stream-seq":"[^"]*;,"/;

export function attempts() {
  it("runs a step of once() in only one attempt, and again for another question", async (test) => {
    const chat = await chatWith("protected/1", "a", "b");
    const keys = [];
    const results = [];
    async function* generate(_, __, { id, once, job }) {
      const order = (idempotencyKey) => (keys.push(idempotencyKey), { number: keys.length, at: new Date(0) });
      const key = job.attempt === 1 ? { book: 1, count: 2 } : { count: 2, book: 1 };
      const [output] = await Promise.all([once(key, order), once(key, order)]);
      results.push([output, await once("void", () => undefined)]);
      yield resultOf(output);
      if (id === "a" && job.attempt === 1) throw new Error("overloaded");
      yield "Ordered.";
    }
    work(test, chat, generate, AS_JSON);
    assert.deepEqual(await ended(chat), [["a", "Ordered.", "complete"], ["b", "Ordered.", "complete"]]);
    assert.deepEqual(results, [1, 1, 2].map((number) => [{ number, at: "1970-01-01T00:00:00.000Z" }, undefined]));
    assert.deepEqual([new Set(keys).size, await leftovers(chat)], [2, []]);
  });

  it("repeats a step that has thrown, with the same idempotency key", async (test) => {
    const chat = await chatWith("interrupted-step/1", "a");
    const keys = [];
    const step = (key) => (keys.push(key) === 1 ? Promise.reject(new Error("offline")) : ["Sent."]);
    work(test, chat, (_, __, { once }) => once("mail", step));
    assert.deepEqual([await ended(chat), keys], [[["a", "Sent.", "complete"]], [keys[0], keys[0]]]);
  });

  it("keeps the result of a step after a death", async (test) => {
    const chat = await chatWith("survived/1", "a");
    let orders = 0;
    const generate = (_, __, { once }) => once("order", () => [`order ${++orders}`]);
    await workUntilDeath(test, chat, generate, /"result":/);
    work(test, chat, generate);
    assert.deepEqual([await ended(chat), orders, await leftovers(chat)], [[["a", "order 1", "complete"]], 1, []]);
  });

  for (const [id, tool, options, calls] of [
    ["unprotected", () => 1, {}, 1],
    ["changed", async (once) => (await once("key", () => 1)) + 1, {}, 1],
    ["idempotent", () => 1, { retryAfterTools: true }, 2],
  ]) {
    it(`makes ${calls} attempts with a tool that is ${id}`, async (test) => {
      const chat = await chatWith(`chat-tool-${id}/1`, "a");
      let called = 0;
      async function* output(once) {
        yield resultOf(await tool(once));
        if (called === 1) throw new Error("overloaded");
      }
      async function generate(_, __, { once }) {
        called++;
        // This has the result of the tool by chance.
        await once("log", () => 1);
        return output(once);
      }
      work(test, chat, generate, { ...AS_JSON, ...options });
      assert.deepEqual([await ended(chat), called], [[["a", "", calls === 1 ? "failed" : "complete"]], calls]);
      assert.deepEqual((await chat.read())[0].parts, [resultOf(id === "changed" ? 2 : 1)]);
    });
  }

  const callOf = (toolCallId) => ({ type: "tool-input-available", toolCallId, toolName: "order", input: {} });

  for (const [id, second, options] of [
    ["refused", () => Promise.reject(withStatus(400))],
    ["other", () => ["Which book?"]],
    ["idempotent", () => ["Which book?"], { retryAfterTools: true }],
  ]) {
    it(`keeps a protected tool that the last attempt does not call: ${id}`, async (test) => {
      const chat = await chatWith(`earlier-${id}/1`, "a", "b");
      async function* first(once) {
        yield callOf("0");
        yield resultOf(await once("order", () => "A-1"), "0");
        throw new Error("overloaded");
      }
      const generate = (messages, _, { id, once, job }) => (id === "b" ? echo(messages) : job.attempt === 1 ? first(once) : second());
      work(test, chat, generate, { ...AS_JSON, ...options });
      assert.match((await ended(chat))[1][1], /^u:a a:.*Tool call: order.*Tool result: order "A-1"] u:b$/s);
    });
  }

  for (const isProtected of [false, true]) {
    it(`makes ${isProtected ? "another" : "no"} attempt after a timeout during a tool`, async (test) => {
      const chat = await chatWith(`running-${isProtected}/1`, "a");
      let calls = 0;
      const tool = () => (++calls === 1 ? new Promise(() => {}) : "A-1");
      async function* generate(_, __, { once }) {
        yield callOf("0");
        yield resultOf(await (isProtected ? once("order", tool) : tool()), "0");
      }
      work(test, chat, generate, { ...AS_JSON, timeoutMs: 8000 });
      assert.deepEqual([(await ended(chat))[0][2], calls], isProtected ? ["complete", 2] : ["failed", 1]);
    });
  }

  it("returns a result of once() that has no JSON, and does not repeat its tool", async (test) => {
    const chat = await chatWith("unencodable/1", "a");
    let calls = 0;
    async function* generate(_, __, { once }) {
      yield resultOf(String(await once("order", () => BigInt(++calls))));
      throw new Error("overloaded");
    }
    work(test, chat, generate, AS_JSON);
    assert.deepEqual([await ended(chat), calls], [[["a", "", "failed"]], 1]);
  });

  it("takes the frame of an answer for no output, and omits what a provider has refused", async (test) => {
    const chat = await chatWith("framed/1", "empty", "long", "file", "tool");
    const errors = { long: withStatus(400), file: Object.assign(new Error(), { name: "AI_UnsupportedFunctionalityError" }) };
    function* generate(messages, _, { id, decisions }) {
      if (id === "next") return yield* echo(messages);
      yield { type: "start" };
      if (decisions || errors[id]) throw errors[id] ?? withStatus(413);
      yield id === "tool" ? callOf("0") : { type: "finish", finishReason: "stop" };
    }
    work(test, chat, generate, { ...AS_JSON, maxAttempts: 1 });
    await ended(chat);
    await chat.decide("tool", [{ toolCallId: "0", output: "huge" }]);
    await chat.ask("next", "next");
    assert.match((await ended(chat)).at(-1)[1], /^u:empty a:[^:]* u:tool .*"The result was refused."] a:[^:]* u:next$/);
    const rejections = (await outcomes(chat)).map(([closeReason, , rejected]) => rejected ?? closeReason);
    assert.deepEqual(rejections, ["failed", true, true, "complete", true, "complete"]);
    await assert.rejects(chat.ask("decision-0", ""), /reserved/);
  });

  it("makes no attempt after a death that follows a tool, and keeps the output", async (test) => {
    const chat = await chatWith("tool-death/1", "a");
    await workUntilDeath(test, chat, () => ["Ordering.", resultOf(1), "Done."], TOOL_CLAIM, AS_JSON);
    const errors = work(test, chat, assert.fail, AS_JSON);
    assert.deepEqual([await ended(chat), await leftovers(chat)], [[["a", "Ordering.", "failed"]], []]);
    assert.match(errors[0].message, /would repeat a tool/);
  });

  it("makes one attempt after a permanent error, which only the operator sees", async (test) => {
    const chat = await chatWith("declined/1", "invalid", "unauthorized", "late", "limited", "next");
    const calls = [];
    function* generate(messages, _, { id }) {
      calls.push(id);
      if (id === "next") return yield* echo(messages);
      if (id === "late") yield "Begun";
      const causes = { unauthorized: new Error("secret", { cause: { statusCode: 401 } }), limited: withStatus(429, `secret ${calls.length}`) };
      throw causes[id] ?? withStatus(400, "secret");
    }
    work(test, chat, generate, { maxAttempts: 2 });
    assert.match((await ended(chat)).at(-1)[1], /^u:unauthorized .* u:late .* u:limited .* u:next$/);
    assert.deepEqual(calls, ["invalid", "unauthorized", "late", "limited", "limited", "next"]);
    assert.deepEqual((await outcomes(chat)).slice(0, 4), [true, undefined, undefined, undefined].map((rejected) => ["failed", undefined, rejected]));
    const kept = [["invalid", "secret"], ["unauthorized", "secret"], ["late", "secret"], ["limited", "secret 5"]];
    assert.deepEqual(await read("wake/declined.errors"), kept.map(([id, error]) => ({ chat: chat.name, id, error })));
    assert.doesNotMatch(JSON.stringify(await read(chat.name)), /secret/);
  });

  it("ends an answer that a limit has cut as failed, with its reason and its text", async (test) => {
    const chat = await chatWith("cut-chats/1", "a", "b");
    let calls = 0;
    function* generate(messages) {
      yield* ++calls === 1 ? ["Once upon"] : echo(messages);
      requireFinished(calls === 1 ? "length" : "stop");
    }
    const following = take(chat.follow({ signal: during(test) }), isEndOf("a"));
    const errors = work(test, chat, generate);
    assert.deepEqual(await ended(chat), [["a", "Once upon", "failed"], ["b", "u:a a:Once upon u:b", "complete"]]);
    assert.deepEqual([(await outcomes(chat))[0], (await following).at(-1).answer.finishReason, errors], [["failed", "length", undefined], "length", []]);
  });

  it("does not record why an earlier attempt was about to fail", async (test) => {
    const chat = await chatWith("reconsidered/1", "a");
    await workUntilDeath(test, chat, () => Promise.reject(new FailResponse()), /"rejected":true/);
    work(test, chat, () => Promise.reject(withStatus(401)));
    await ended(chat);
    assert.deepEqual(await outcomes(chat), [["failed", undefined, undefined]]);
  });

  it("records the last attempt after its timeout", async (test) => {
    const chat = await chatWith("overdue/1", "a");
    work(test, chat, never, { timeoutMs: 2000, maxAttempts: 1 });
    assert.deepEqual([await ended(chat), await leftovers(chat)], [[["a", "", "failed"]], []]);
  });

  it("removes the result of a step that outlasts its attempt and its answer", async (test) => {
    const chat = await chatWith("straggler/1", "a");
    const finish = gate();
    let step;
    async function generate(_, __, { once }) {
      if (step) return ["Whole."];
      const started = gate();
      step = once("slow", () => (started.open(), finish.opened));
      await started.opened;
      throw new Error("overloaded");
    }
    work(test, chat, generate);
    assert.deepEqual([await ended(chat), await leftovers(chat)], [[["a", "Whole.", "complete"]], []]);
    finish.open("private");
    assert.deepEqual([await step, await namesBelow(answersOf(chat))], ["private", []]);
  });
}
