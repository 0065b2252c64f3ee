// The adapter with each supported version of the AI SDK and its OpenAI provider, judged by what a reader of the
// response gets.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { Holdfast } from "@holdfast/client";
import { textOf, uiMessagesOf } from "@holdfast/client/ai-sdk";

const holdfast = new Holdfast({ urls: process.env.URL });
const TOGETHER = { concurrency: true };
const ACCEPT = { acceptUnknownFinishReason: true };

const event = (value) => `data: ${JSON.stringify(value)}\n\n`;
const choice = (delta, reason) => event({ choices: [{ index: 0, delta, finish_reason: reason }] });
const says = (...words) => words.map((content) => choice({ content })).join("");
const finish = (reason) => `${choice({}, reason)}data: [DONE]\n\n`;
const callsTool = choice({ tool_calls: [{ index: 0, id: "c", type: "function", function: { name: "look", arguments: "{}" } }] });
const FAILURE = event({ error: { type: "server_error", message: "busy" } });

/** The text that a reader shows, the close reason, and the error of `respond()`. */
async function stored(source, contentType) {
  const stream = `ai-sdk/${crypto.randomUUID()}`;
  const error = await holdfast.respond(stream, source, { contentType }).then(() => undefined, (error) => error);
  const response = await fetch(holdfast.url(stream));
  const chunks = contentType ? await response.json() : undefined;
  const text = chunks ? chunks.map(({ delta }) => delta ?? "").join("") : await response.text();
  return { text, chunks, error, ending: response.headers.get("stream-close-reason") ?? "complete" };
}

const asText = (result, options) => stored(() => textOf(result, options));
const asMessages = (result, options) => stored(() => uiMessagesOf(result, options), "application/json");
const outcomeOf = ({ text, ending }) => [text, ending];

for (const [sdk, provider] of [["ai-5", "ai-5-openai"], ["ai-6", "ai-6-openai"], ["ai", "@ai-sdk/openai"]]) {
  const ai = await import(sdk);
  const { createOpenAI } = await import(provider);
  const hasRawReason = sdk !== "ai-5";

  /** Each call of the model gets the next of `bodies`. */
  function generate(bodies, options) {
    // The header shortens the SDK's delay before a retry.
    const fetch = async () => new Response(bodies.shift(), { headers: { "content-type": "text/event-stream", "retry-after-ms": "1" } });
    const model = createOpenAI({ apiKey: "mock", fetch }).chat("mock");
    return ai.streamText({ model, prompt: "count", onError() {}, ...options });
  }
  const ending = (last, options) => generate([says("One ", "two") + last], options);

  /** Replaces each delta with a text part of its own, as a provider with citations sends them. */
  const inParts = () => new TransformStream({
    transform(part, controller) {
      const id = crypto.randomUUID();
      if (part.type === "text-delta") for (const type of ["text-start", "text-delta", "text-end"]) controller.enqueue({ ...part, type, id });
      else if (!part.type.startsWith("text-")) controller.enqueue(part);
    },
  });

  describe(sdk, TOGETHER, () => {
    for (const [form, store] of [["text", asText], ["UI messages", asMessages]]) {
      it(`completes ${form} only if the provider has finished`, async () => {
        for (const [last, expected] of [
          [finish("stop"), "complete"],
          [finish("content_filter"), "complete"],
          [finish("eos"), hasRawReason ? "complete" : "failed"],
          [finish("insufficient_system_resource"), "failed"],
          ["", "failed"],
        ]) {
          assert.deepEqual(outcomeOf(await store(ending(last))), ["One two", expected], last);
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
        const tools = { look: ai.tool({ inputSchema: ai.jsonSchema({ type: "object" }), execute: () => "seen" }) };
        const bodies = [says("a", "b") + callsTool + finish("tool_calls"), says("a", "a", "c") + finish("stop")];
        const result = generate(bodies, { tools, stopWhen: ai.stepCountIs(2), experimental_transform: inParts });
        assert.deepEqual(outcomeOf(await store(result)), ["abaac", "complete"]);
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
      assert.match((await stored(plain(finish("eos")), "application/json")).error.message, /acceptUnknownFinishReason/);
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
