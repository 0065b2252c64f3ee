// A mock that calls a tool and then counts, slowly enough to interrupt it. Export a provider's model in its place.
import { simulateReadableStream } from "ai";
import { MockLanguageModelV4 } from "ai/test";

const usage = { inputTokens: { total: 0 }, outputTokens: { total: 0 } };
const finish = (reason) => ({ type: "finish", finishReason: { unified: reason, raw: reason }, usage });

const call = [{ type: "tool-call", toolCallId: "0", toolName: "weather", input: '{"city":"Oslo"}' }, finish("tool-calls")];
const numbers = Array.from({ length: 30 }, (_, index) => ({ type: "text-delta", id: "0", delta: `${index + 1} ` }));
const text = [{ type: "text-start", id: "0" }, ...numbers, { type: "text-end", id: "0" }, finish("stop")];

export const model = new MockLanguageModelV4({
  async doStream({ prompt }) {
    const chunks = prompt.at(-1).role === "user" ? call : text;
    return { stream: simulateReadableStream({ chunks, chunkDelayInMs: 300 }) };
  },
});
