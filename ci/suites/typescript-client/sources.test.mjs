// A response is complete only if its source is understood, and has finished. ci/recipes tests the real SDKs.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { Holdfast, requireFinished } from "@holdfast/client";
import { textOf, uiMessagesOf } from "@holdfast/client/ai-sdk";

import { ending, TOGETHER, urls } from "./cluster.mjs";

const holdfast = new Holdfast({ urls });
const INCOMPLETE = { code: "response_incomplete" };
const STOP = { type: "finish", finishReason: "stop" };
const delta = (text) => ({ type: "text-delta", text });
const resultOf = (...parts) => ({ fullStream: ReadableStream.from(parts) });
const chunkOf = (content, finish_reason) => ({ object: "chat.completion.chunk", choices: [{ index: 0, delta: { content }, finish_reason }] });
const anthropic = (...last) => [
  { type: "message_start", message: { role: "assistant" } },
  { type: "content_block_delta", delta: { type: "text_delta", text: "a" } },
  ...last,
];
const eventsOf = (...parts) => parts.map((part) => `data: ${JSON.stringify(part)}\n\n`).join("");

describe("sources", TOGETHER, () => {
  it("tells a normal end from a failure by the finish reason", () => {
    for (const reason of ["stop", "tool_calls", "eos", "end_turn", "COMPLETE"]) requireFinished(reason);
    for (const reason of [undefined, null, "", "abort", "ERROR", "length", "SAFETY"]) assert.throws(() => requireFinished(reason), INCOMPLETE);
  });

  for (const [name, output, expected] of [
    ["text in another field", resultOf({ type: "text-delta", payload: { text: "a" } }, STOP), /text-delta part has no text/],
    ["a reason in another field", resultOf({ type: "finish", payload: { reason: "stop" } }), /finish part has no finishReason/],
    ["unknown parts", resultOf({ event: "token", data: "a" }), INCOMPLETE],
    ["no parts", resultOf(), INCOMPLETE],
    ["no chunks", [], /without any output/],
    ["empty chunks", ["", null, new Uint8Array()], /without any output/],
    ["a result without text", resultOf(STOP), /without any output/],
    ["an object", { text: "a" }, /must be an iterable.* not Object/],
    ["a response", new Response("a"), /not Response/],
    ["nothing", undefined, /not undefined/],
  ]) {
    it(`fails instead of storing an empty answer for ${name}`, async () => {
      await assert.rejects(holdfast.respond(`sources/${name}`, () => output), expected);
      assert.deepEqual(await ending(`sources/${name}`), ["", "failed"]);
    });
  }

  for (const [name, source, finishReason] of [
    ["a result", resultOf(delta("a"), { type: "finish", finishReason: "length" }), "length"],
    ["OpenAI's chunks", [chunkOf("a"), chunkOf(null, "content_filter")], "content_filter"],
    ["Anthropic's events", anthropic({ type: "message_delta", delta: { stop_reason: "max_tokens" } }), "max_tokens"],
  ]) {
    it(`keeps the text of ${name} after a cut, and resolves with the reason`, async () => {
      assert.partialDeepStrictEqual(await holdfast.respond(`sources/cut ${name}`, source), { closeReason: "failed", finishReason });
      assert.deepEqual(await ending(`sources/cut ${name}`), ["a", "failed"]);
    });
  }

  it("requires the finish reason of a provider's stream", async () => {
    await holdfast.respond("sources/provider", [chunkOf("a"), chunkOf("b", "stop"), { object: "chat.completion.chunk", choices: [] }]);
    assert.deepEqual(await ending("sources/provider"), ["ab", "complete"]);
    for (const [index, source] of [[chunkOf("a")], [chunkOf("a", "tool_calls"), chunkOf("b")], anthropic()].entries()) {
      await assert.rejects(holdfast.respond(`sources/provider-${index}`, source), /without a finish reason/);
    }
  });

  it("rejects arguments of the adapter that are not results", async () => {
    await assert.rejects(textOf(Promise.resolve(resultOf(STOP))).next(), /no fullStream/);
    assert.throws(() => uiMessagesOf(resultOf(STOP)), /no toUIMessageStream/);
    assert.throws(() => uiMessagesOf(new ReadableStream()), /pass the result/);
  });

  it("does not write the text of a step again after its reset", async () => {
    const reset = { type: "reset-step" };
    const result = resultOf({ type: "start-step" }, reset, delta("a"), reset, delta("a"), STOP);
    await assert.rejects(holdfast.respond("sources/reset", result), /retried a step/);
    assert.deepEqual(await ending("sources/reset"), ["a", "failed"]);
  });

  it("yields a further text part as soon as it differs from the step", async () => {
    async function* parts() {
      yield* [delta("ab"), { type: "text-start" }, delta("a"), delta("c")];
      assert.fail("the text was withheld");
    }
    const text = textOf({ fullStream: parts() });
    assert.deepEqual([(await text.next()).value, (await text.next()).value], ["ab", "ac"]);
  });

  it("cancels the stream of the SDK when UI messages are cancelled", async () => {
    let reason;
    await uiMessagesOf({ toUIMessageStream: () => new ReadableStream({ cancel: (given) => void (reason = given) }) }).cancel("stop");
    assert.equal(reason, "stop");
  });

  it("judges server-sent events wherever they are split", async () => {
    const begun = `: open\n\n${eventsOf({ type: "start" }, { type: "start-step" }, { type: "text-delta", delta: "é" })}`;
    for (const size of [1, 7, 1000]) {
      const respond = (name, text) => {
        const bytes = new TextEncoder().encode(text);
        const chunks = Array.from({ length: Math.ceil(bytes.length / size) }, (_, index) => bytes.slice(index * size, (index + 1) * size));
        return holdfast.respond(`sources/${name}-${size}`, chunks);
      };
      assert.equal((await respond("whole", begun + eventsOf(STOP))).closeReason, "complete");
      await assert.rejects(respond("interrupted", begun + eventsOf({ ...STOP, finishReason: "interrupted" })), /reason is interrupted/);
      await assert.rejects(respond("cut", begun), /within a step/);
    }
  });

  it("tells a truncated step of the SDK from an application's own events", async () => {
    const [start, step, log, end] = ["start", "start-step", "log", "end-step"].map((type) => ({ type }));
    const own = [[step, log, end], [start, step, end], [step, delta("a"), end], [{ ...step, name: "build" }], [step, { line: "ok" }]];
    own.push([{ ...step, name: "build" }, { type: "abort" }]);
    const truncated = [
      [step],
      [start, step],
      [step, { type: "text-start", id: "0" }, log],
      [step, log, { type: "tool-input-available", toolCallId: "0" }],
      [{ ...step, request: {}, warnings: [] }, log],
    ];
    for (const [form, convert] of [["parts", (parts) => parts], ["events", (parts) => [...eventsOf(...parts)]]]) {
      const respond = (name, parts) => holdfast.respond(`sources/${form}-${name}`, convert(parts), { contentType: "application/json" });
      await Promise.all([
        ...own.map(async (parts, index) => assert.equal((await respond(`own-${index}`, parts)).closeReason, "complete")),
        ...truncated.map((parts, index) => assert.rejects(respond(`truncated-${index}`, parts), /within a step/)),
        ...[step, { ...step, request: {}, warnings: [] }].map((first, index) => assert.rejects(respond(`aborted-${index}`, [first, { type: "abort" }]), /was aborted/)),
      ]);
    }
  });

  it("lets an answer in prose quote an event", async () => {
    const quoting = ["An error looks like this:\n", eventsOf({ type: "error", errorText: "busy" })];
    assert.equal((await holdfast.respond("sources/quote", quoting)).closeReason, "complete");
  });
});
