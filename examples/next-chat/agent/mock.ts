// A stand-in for a model. It reacts to keywords, and writes slowly enough to be interrupted.
import { simulateReadableStream } from "ai";
import { MockLanguageModelV4 } from "ai/test";

type Prompt = Parameters<MockLanguageModelV4["doStream"]>[0]["prompt"];
type Stream = Awaited<ReturnType<MockLanguageModelV4["doStream"]>>["stream"];
type Part = Stream extends ReadableStream<infer Chunk> ? Chunk : never;

const STORY = `The shop opened at nine, but the first customer always came at ten to. She never bought anything. \
She took the same atlas from the same shelf, read one page, and put it back with a bus ticket to mark her place.

The bookseller pretended not to notice. When somebody asked for the atlas, he said that it was reserved. \
By spring she had crossed Europe, and by autumn she had reached the Pacific.

One morning she did not come. A month later, a postcard arrived from the island on page 212.`;

function finish(reason: "stop" | "length" | "tool-calls"): Part {
  const inputTokens = { total: 0, noCache: 0, cacheRead: 0, cacheWrite: 0 };
  const outputTokens = { total: 0, text: 0, reasoning: 0 };
  return { type: "finish", finishReason: { unified: reason, raw: reason }, usage: { inputTokens, outputTokens } };
}

function say(text: string, reason: "stop" | "length" = "stop"): Part[] {
  const words = text.split(/(?<= )/).map((delta): Part => ({ type: "text-delta", id: "0", delta }));
  return [{ type: "text-start", id: "0" }, ...words, { type: "text-end", id: "0" }, finish(reason)];
}

function call(toolName: string, input: object): Part[] {
  const toolCallId = crypto.randomUUID();
  return [{ type: "tool-call", toolCallId, toolName, input: JSON.stringify(input) }, finish("tool-calls")];
}

function reply(prompt: Prompt): Part[] {
  const instructions = prompt.find((message) => message.role === "system")?.content ?? "";
  function inTone(text: string): Part[] {
    if (instructions.includes("concise")) return say(text);
    if (instructions.includes("formal")) return say(`${text} We remain at your service.`);
    return say(`${text} Is there anything else I can do for you?`);
  }

  const last = prompt.at(-1)!;
  const parts = last.role === "system" ? [] : last.content;
  const result = parts.find((part) => part.type === "tool-result");
  if (result?.output.type === "execution-denied") return inTone("I have not ordered it.");
  if (result && result.output.type !== "json") return inTone("That has not worked. Try a title from the catalog.");
  if (result?.toolName === "orderBook") return inTone("Your book is on its way.");
  if (result?.output.type === "json") {
    const titles = (result.output.value as { title: string }[]).map(({ title }) => title);
    return inTone(titles.length > 0 ? `We have ${new Intl.ListFormat("en").format(titles)}.` : "I have found nothing.");
  }

  const file = parts.find((part) => part.type === "file");
  if (file) return inTone(`I have received ${file.filename ?? "your file"}. A real model would read it.`);
  const question = parts.find((part) => part.type === "text")?.text ?? "";
  const [, title] = /\b(?:order|buy) (.+?)[.!?]?$/i.exec(question) ?? [];
  if (title) return call("orderBook", { title });
  const [, query] = /\b(?:about|by|find|search)\b(?!.* about ) (.+?)[.!?]?$/i.exec(question) ?? [];
  if (/\bnovel\b/i.test(question)) return say(STORY.slice(0, 120), "length");
  if (/\bstory\b/i.test(question)) return say(STORY);
  if (query) return call("searchBooks", { query });
  return inTone("I am a mock model. Ask me to find books about a topic, to order one, or to tell a story.");
}

export const mock = new MockLanguageModelV4({
  doStream: async ({ prompt }) => ({ stream: simulateReadableStream({ chunks: reply(prompt), chunkDelayInMs: 120 }) }),
});
