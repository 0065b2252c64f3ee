// The adapter with each supported version of the AI SDK and its OpenAI provider, and the streams of the SDKs of OpenAI
// and Anthropic, judged by what a reader of the response gets.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import Anthropic from "@anthropic-ai/sdk";
import { Holdfast } from "@holdfast/client";
import { textOf, uiMessagesOf } from "@holdfast/client/ai-sdk";
import OpenAI from "openai";

const holdfast = new Holdfast({ urls: process.env.URL });
const TOGETHER = { concurrency: true };
const ACCEPT = { acceptUnknownFinishReason: true };

const event = (value) => `data: ${JSON.stringify(value)}\n\n`;
const choice = (delta, reason) => event({ choices: [{ index: 0, delta, finish_reason: reason }] });
const says = (...words) => words.map((content) => choice({ content })).join("");
const finish = (reason) => `${choice({}, reason)}data: [DONE]\n\n`;
const callsTool = choice({ tool_calls: [{ index: 0, id: "c", type: "function", function: { name: "look", arguments: "{}" } }] });
const FAILURE = event({ error: { type: "server_error", message: "busy" } });
const REJECTION = () => Response.json({ error: { type: "invalid_request_error", message: "bad" } }, { status: 400 });

/** Each call of the model gets the next of `bodies`, which is an event stream or a response. */
const fetchOf = (bodies) => async () => {
  const body = bodies.shift();
  // The header shortens the SDK's delay before a retry.
  return body instanceof Response ? body : new Response(body, { headers: { "content-type": "text/event-stream", "retry-after-ms": "1" } });
};

/** Runs the job of one response until that has ended. Returns the calls of the source, and the last error. */
async function attempted(source, options) {
  const name = crypto.randomUUID();
  await holdfast.subscription(name).create({ pattern: `${name}/*`, wake_stream: `wake/${name}`, start: "earliest" });
  await holdfast.respond(`${name}/question`, [1], { contentType: "application/json" });
  const done = new AbortController();
  const seen = { calls: 0 };
  const counted = () => {
    seen.calls++;
    return source();
  };
  await holdfast.work(name, async (_, job) => {
    seen.ending = (await holdfast.respond(`ai-sdk/${name}`, counted, { ...options, job, maxAttempts: 2 })).closeReason;
    done.abort();
  }, { signal: done.signal, onError: (error) => (seen.error = error) });
  return seen;
}

async function assertOneCall(source, message, options) {
  const { calls, ending, error } = await attempted(source, options);
  assert.deepEqual([calls, ending], [1, "failed"]);
  assert.match(error.message, message);
}

/** The text that a reader shows, the close reason, and the finish reason or the error of `respond()`. */
async function stored(source, contentType) {
  const stream = `ai-sdk/${crypto.randomUUID()}`;
  const { error, finishReason } = await holdfast.respond(stream, source, { contentType }).catch((error) => ({ error }));
  const response = await fetch(holdfast.url(stream));
  const chunks = contentType ? await response.json() : undefined;
  const text = chunks ? chunks.map(({ delta }) => delta ?? "").join("") : await response.text();
  return { text, chunks, error, finishReason, ending: response.headers.get("stream-close-reason") ?? "complete" };
}

const asText = (result, options) => stored(() => textOf(result, options));
const asMessages = (result, options) => stored(() => uiMessagesOf(result, options), "application/json");
const outcomeOf = ({ text, ending }) => [text, ending];

for (const [sdk, provider] of [["ai-5", "ai-5-openai"], ["ai-6", "ai-6-openai"], ["ai", "@ai-sdk/openai"]]) {
  const ai = await import(sdk);
  const { createOpenAI } = await import(provider);
  const hasRawReason = sdk !== "ai-5";

  const forms = [["text", asText], ["UI messages", asMessages]];
  const { toUIMessageStream } = ai;
  if (sdk === "ai") forms.push(["converted parts", (result, options) => asMessages(result, { ...options, toUIMessageStream })]);

  function generate(bodies, options) {
    const model = createOpenAI({ apiKey: "mock", fetch: fetchOf(bodies) }).chat("mock");
    return ai.streamText({ model, prompt: "count", onError() {}, ...options });
  }
  const ending = (last, options) => generate([says("One ", "two") + last], options);
  const tools = { look: ai.tool({ inputSchema: ai.jsonSchema({ type: "object" }), execute: () => "seen" }) };

  /** Replaces each delta with a text part of its own, as a provider with citations sends them. */
  const inParts = () => new TransformStream({
    transform(part, controller) {
      const id = crypto.randomUUID();
      if (part.type === "text-delta") for (const type of ["text-start", "text-delta", "text-end"]) controller.enqueue({ ...part, type, id });
      else if (!part.type.startsWith("text-")) controller.enqueue(part);
    },
  });

  describe(sdk, TOGETHER, () => {
    for (const [form, store] of forms) {
      it(`completes ${form} only if the provider has finished`, async () => {
        for (const [last, expected] of [
          [finish("stop"), "complete"],
          [finish("eos"), hasRawReason ? "complete" : "failed"],
          [finish("insufficient_system_resource"), "failed"],
          ["", "failed"],
        ]) {
          assert.deepEqual(outcomeOf(await store(ending(last))), ["One two", expected], last);
        }
      });

      it(`ends ${form} that a limit or a filter has cut with the reason`, async () => {
        for (const [reason, expected] of [["length", /^length$/], ["content_filter", /^content[-_]filter$/]]) {
          const seen = await store(ending(finish(reason)));
          assert.deepEqual([...outcomeOf(seen), seen.error], ["One two", "failed", undefined]);
          assert.match(seen.finishReason, expected);
        }
      });

      it(`rejects with the provider's error for ${form}`, async () => {
        const seen = await store(ending(FAILURE), ACCEPT);
        assert.deepEqual([...outcomeOf(seen), seen.error.message], ["One two", "failed", "busy"]);
      });

      it(`accepts an unknown reason for ${form} on request, unless the raw reason decides`, async () => {
        assert.equal((await store(ending(finish("eos")), ACCEPT)).ending, "complete");
        assert.equal((await store(ending(""), ACCEPT)).ending, hasRawReason ? "failed" : "complete");
      });

      it(`keeps the ${form} of all steps and text parts, also if they are equal`, async () => {
        const bodies = [says("a", "b") + callsTool + finish("tool_calls"), says("a", "a", "c") + finish("stop")];
        const result = generate(bodies, { tools, stopWhen: ai.stepCountIs(2), experimental_transform: inParts });
        assert.deepEqual(outcomeOf(await store(result)), [form === "text" ? "ab\n\naac" : "abaac", "complete"]);
      });

      if (!hasRawReason) {
        it(`finds the reason for ${form} in raw chunks`, async () => {
          const raw = { includeRawChunks: true };
          assert.equal((await store(ending(finish("eos"), raw))).ending, "complete");
          assert.equal((await store(ending(finish("abort"), raw), ACCEPT)).ending, "failed");
          assert.equal((await store(ending("", raw))).ending, "failed");
        });
      }
    }

    const JSON_STREAM = { contentType: "application/json" };
    const adapters = [[textOf], [uiMessagesOf, JSON_STREAM]];
    if (sdk === "ai") adapters.push([(result) => uiMessagesOf(result, { toUIMessageStream }), JSON_STREAM]);

    it("calls the model once if the provider rejects the request", async () => {
      await Promise.all(adapters.map(([adapt, options]) => assertOneCall(() => adapt(generate([REJECTION()])), /bad/, options)));
    });

    it("repeats a finished tool only on request", async () => {
      const failing = () => generate([callsTool + finish("tool_calls"), says("One") + FAILURE], { tools, stopWhen: ai.stepCountIs(2) });
      await Promise.all(adapters.map(([adapt, options]) => assertOneCall(() => adapt(failing()), /busy/, options)));
      assert.equal((await attempted(() => textOf(failing()), { retryAfterTools: true })).calls, 2);
    });

    it("names the adapter after one call if a raw stream does not show its ending", async () => {
      await Promise.all([
        assertOneCall(() => ending(finish("stop")).textStream, /textOf\(result\)/),
        assertOneCall(() => generate([FAILURE]).textStream, /textOf\(result\)/),
        assertOneCall(() => ending(finish("eos")).toUIMessageStream(), /uiMessagesOf\(result/, JSON_STREAM),
        assertOneCall(() => ending(finish("eos")).toUIMessageStreamResponse().body, /uiMessagesOf\(result/),
      ]);
    });

    it("adds no blank line between steps that white space separates", async () => {
      const bodies = [says("One ") + callsTool + finish("tool_calls"), says("two") + finish("stop")];
      assert.equal((await asText(generate(bodies, { tools, stopWhen: ai.stepCountIs(2) }))).text, "One two");
    });

    it("passes options to the SDK, and stores chunks that its schema accepts", async () => {
      const messageMetadata = ({ part }) => (part.type === "finish" ? { seen: true } : undefined);
      const { chunks } = await asMessages(ending(finish("eos")), { ...ACCEPT, messageMetadata });
      assert.deepEqual(chunks.at(-1), { type: "finish", messageMetadata: { seen: true } });
      assert.equal((await ai.asSchema(ai.uiMessageChunkSchema).validate(chunks.at(-1))).success, true);
      assert.equal((await asMessages(ending(""), { sendFinish: false })).ending, "failed");
    });

    it("keeps the ending of UI messages through a merge and server-sent events", async () => {
      const asEvents = (result) => stored(() => {
        const execute = ({ writer }) => writer.merge(uiMessagesOf(result));
        return ai.createUIMessageStreamResponse({ stream: ai.createUIMessageStream({ execute }) }).body;
      });
      assert.equal((await asEvents(ending(finish("eos"), { includeRawChunks: true }))).ending, "complete");
      assert.equal((await asEvents(ending(""))).ending, "failed");
    });

    it("fails a plain UI message stream that may be truncated, except on request", async () => {
      const plain = (last) => ending(last).toUIMessageStream();
      assert.equal((await stored(plain(""), "application/json")).ending, "failed");
      assert.equal((await asMessages(plain(finish("eos")), ACCEPT)).ending, "complete");
      assert.equal((await asMessages(plain(FAILURE), ACCEPT)).ending, "failed");
    });

    it("fails a stream of the SDK that is cut anywhere within a step", async () => {
      const whole = () => ending(finish("stop"));
      for (const stream of [whole().fullStream, whole().toUIMessageStream(), whole().toUIMessageStream({ sendStart: false })]) {
        const parts = await Array.fromAsync(stream);
        const indexOf = (wanted) => parts.findIndex(({ type }) => type === wanted);
        for (let last = indexOf("start-step"); last < indexOf("finish-step"); last++) {
          const cut = parts.slice(0, last + 1);
          for (const { error } of await Promise.all([stored(cut, "application/json"), stored(cut.map(event))])) {
            assert.match(error.message, /within a step/);
          }
        }
      }
    });

    if (sdk !== "ai") return;
    const retrying = (second) => generate([says("One ", "two") + FAILURE, second + finish("stop")], { streamRetries: 1 });

    it("continues the text after a retry that begins with it", async () => {
      assert.deepEqual(outcomeOf(await asText(retrying(says("On", "e two ", "three")))), ["One two three", "complete"]);
    });

    it("fails if a retry has replaced output", async () => {
      for (const seen of [
        await asText(retrying(says("Un ", "deux"))),
        await asText(retrying(says("One"))),
        await asText(retrying("")),
        await asMessages(retrying(says("One two"))),
      ]) {
        assert.equal(seen.ending, "failed");
        assert.match(seen.error.message, /retried a step/);
      }
    });

    it("reads a result that allows only one consumer", async () => {
      const model = createOpenAI({ apiKey: "mock", fetch: async () => new Response(says("One") + finish("eos")) }).chat("mock");
      for (const store of [asText, asMessages]) {
        assert.deepEqual(outcomeOf(await store(ai.experimental_streamTextLowMemory({ model, prompt: "count" }))), ["One", "complete"]);
      }
    });
  });
}

const named = (type, fields) => `event: ${type}\n${event({ type, ...fields })}`;
const numbered = (type, fields) => named(`response.${type}`, { sequence_number: 0, ...fields });
const stopsWith = (reason) => named("message_delta", { delta: { stop_reason: reason }, usage: {} }) + named("message_stop");
const incomplete = (reason) => numbered("incomplete", { response: { incomplete_details: { reason } } });
const clientOptions = (body) => ({ apiKey: "mock", fetch: fetchOf([body]) });
const REQUEST = { model: "mock", stream: true };

for (const [api, { call, words, end, endWith, cuts }] of Object.entries({
  "Chat Completions": {
    call: (body) => new OpenAI(clientOptions(body)).chat.completions.create({ ...REQUEST, messages: [] }),
    words: says("One ", "two"),
    end: finish("eos"),
    endWith: finish,
    cuts: ["length", "content_filter"],
  },
  Responses: {
    call: (body) => new OpenAI(clientOptions(body)).responses.create({ ...REQUEST, input: "count" }),
    words: numbered("reasoning_text.delta", { delta: "hidden" }) + numbered("output_text.delta", { delta: "One two" }),
    end: numbered("completed", { response: {} }),
    endWith: incomplete,
    cuts: ["max_output_tokens", "content_filter"],
  },
  Messages: {
    call: (body) => new Anthropic(clientOptions(body)).messages.create({ ...REQUEST, max_tokens: 1, messages: [] }),
    words: named("message_start", { message: { role: "assistant" } }) + named("content_block_delta", { delta: { type: "text_delta", text: "One two" } }),
    end: stopsWith("end_turn"),
    endWith: stopsWith,
    cuts: ["max_tokens", "refusal", "pause_turn"],
  },
})) {
  describe(`the SDK's stream of ${api}`, TOGETHER, () => {
    const store = (last, contentType) => stored(() => call(words + last), contentType);

    it("is complete only if the provider has finished", async () => {
      assert.deepEqual(outcomeOf(await store(end)), ["One two", "complete"]);
      for (const [last, message] of [["", /without a finish reason/], [endWith("abort"), /abort/], [`event: error\n${FAILURE}`, /busy/]]) {
        const seen = await store(last);
        assert.deepEqual(outcomeOf(seen), ["One two", "failed"]);
        assert.match(seen.error.message, message);
      }
    });

    it("ends with the reason of a limit or a filter", async () => {
      for (const reason of cuts) {
        const seen = await store(endWith(reason));
        assert.deepEqual([...outcomeOf(seen), seen.finishReason], ["One two", "failed", reason]);
      }
    });

    it("gives a JSON stream its events", async () => {
      const { chunks, ending } = await store(end, "application/json");
      assert.deepEqual([chunks, ending], [await Array.fromAsync(await call(words + end)), "complete"]);
    });

    it("is requested once if the provider rejects it", () => assertOneCall(() => call(REJECTION()), /bad/));
  });
}
