// The adapter accepts the SDK's results and options, and keeps the type of its chunks. This is only compiled.
import type { Holdfast } from "@holdfast/client";
import { textOf, uiMessagesOf } from "@holdfast/client/ai-sdk";
import type Anthropic from "@anthropic-ai/sdk";
import { createUIMessageStream, streamText, tool, toUIMessageStream, type UIMessageChunk } from "ai";
import type OpenAI from "openai";
import { z } from "zod";

declare const holdfast: Holdfast;
declare const openai: OpenAI;
declare const anthropic: Anthropic;

const tools = { look: tool({ inputSchema: z.object({ at: z.string() }), execute: ({ at }) => at.length }) };
const result = streamText({ model: "mock", prompt: "count", tools });

export const chunks: ReadableStream<UIMessageChunk> = uiMessagesOf(result, { toUIMessageStream });
const withOptions = uiMessagesOf(result, { toUIMessageStream, tools, sendReasoning: false, acceptUnknownFinishReason: true });
createUIMessageStream({ execute: ({ writer }) => writer.merge(withOptions) });
uiMessagesOf(result, { toUIMessageStream, messageMetadata: ({ part }) => ({ isLast: part.type === "finish" }) });
// @ts-expect-error The option is a boolean.
uiMessagesOf(result, { toUIMessageStream, sendReasoning: "no" });
// @ts-expect-error The chunks are not strings.
export const strings: ReadableStream<string> = uiMessagesOf(result, { toUIMessageStream });

await holdfast.respond("a", () => textOf(result));
await holdfast.respond("a", () => withOptions, { contentType: "application/json" });
await holdfast.respond("a", (signal) => openai.responses.create({ model: "mock", input: "count", stream: true }, { signal }));
await holdfast.respond("a", () => openai.chat.completions.create({ model: "mock", messages: [], stream: true }));
await holdfast.respond("a", () => anthropic.messages.create({ model: "mock", max_tokens: 1, messages: [], stream: true }));
