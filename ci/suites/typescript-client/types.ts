// Compiled, but not run: the declarations of the packed package accept correct programs, and reject these mistakes.
import { IdempotentProducer } from "@durable-streams/client";
import { Holdfast, HoldfastError, HoldfastReader, type Handler, type Message, type Position, type Positions } from "@holdfast/client";
import { modelMessagesOf, textOf, uiMessagesOf } from "@holdfast/client/ai-sdk";
import { useHistory } from "@holdfast/client/react";
import { createResumableStreamContext } from "@holdfast/client/resumable-stream";
import { convertToModelMessages, createUIMessageStreamResponse, readUIMessageStream, streamText, tool, toUIMessageStream } from "ai";
import type { ResumableStreamContext } from "resumable-stream";
import { z } from "zod";

interface Chat {
  text: string;
}

const holdfast = new Holdfast({ urls: ["http://a", "http://b"], token: async () => "token" });

export const producer = new IdempotentProducer(holdfast.stream("a"), "id", { fetch: holdfast.fetch });

export async function read(from?: Position, all?: Positions): Promise<string[]> {
  const history = holdfast.history<Chat>("a", { last: 50, from });
  const messages: Message<Chat>[] = await history.older();
  for await (const update of holdfast.follow<Chat>({ prefix: "a/", from: all })) messages.push(...update.messages);
  return messages.map(({ value }) => value.text);
}

export async function receive(request: Request): Promise<Response> {
  try {
    const signature = request.headers.get("webhook-signature");
    const webhook = await holdfast.verifyWebhook({ subscription: "id", signature, body: await request.arrayBuffer() });
    return Response.json(await holdfast.handleWebhook<Chat>(webhook, ({ value }) => value.text));
  } catch (error) {
    return new Response(null, { status: error instanceof HoldfastError && error.code === "invalid_webhook" ? 401 : 500 });
  }
}

export const context: ResumableStreamContext = createResumableStreamContext({ holdfast, waitUntil: null });
await holdfast.respond("a", async (signal) => (await fetch("/model", { signal })).body!);

await holdfast.work<Chat>("id", ({ value }, job) =>
  holdfast.respond("a", (abortSignal) => streamText({ model: "model", prompt: value.text, abortSignal }), { job }));
await (await holdfast.stream("a").create()).append("1", { key: "1" });
export const texts: string[] = useHistory<Chat>(holdfast, "a").messages.map(({ value }) => value.text);

const result = streamText({ model: "model", prompt: "why?" });
await holdfast.respond("a", () => textOf(result, { acceptUnknownFinishReason: true }));
await holdfast.respond("a", () => uiMessagesOf(result.toUIMessageStream(), { acceptUnknownFinishReason: true }));
createUIMessageStreamResponse({ stream: uiMessagesOf(result, { sendSources: true, messageMetadata: ({ part }) => part.type }) });
// @ts-expect-error The options are those of the SDK.
uiMessagesOf(result, { sendSources: "yes" });

await holdfast.answer("chats/*", (messages, abortSignal) => streamText({ model: "model", messages, abortSignal }));
export const POST: (request: Request) => Promise<Response> = await holdfast.answer("chats/*", async () => ["text"], { webhook: "url" });
// @ts-expect-error A worker has no receiver.
(await holdfast.answer("chats/*", () => ["text"]))(new Request("url"));

await holdfast.answer("chats/*", async (_, abortSignal, question) => {
  const execute = ({ book }: { book: string }) => question.once(["order", book], async (key) => ({ key }));
  const tools = { order: tool({ inputSchema: z.object({ book: z.string() }), execute }) };
  const messages = await modelMessagesOf(question, { readUIMessageStream, convertToModelMessages, tools });
  return uiMessagesOf(streamText({ model: "model", messages, tools, abortSignal }), { toUIMessageStream, tools });
}, { contentType: "application/json", retryAfterTools: true });
// @ts-expect-error The options are those of the SDK's function.
uiMessagesOf(result, { toUIMessageStream, sendSources: "yes" });

const chat = holdfast.chat("chats/ann/1");
await chat.ask("b", { text: "why?", model: "large" }, { parent: null });
await chat.fork("chats/ann/2", { at: await chat.decide("b", [{ toolCallId: "1", approved: true }]) });
export const titles: string[] = (await holdfast.chats("chats/ann").list({ limit: 10 })).map(({ title }) => title);
export const cut: string | undefined = (await holdfast.respond("a", ["text"])).finishReason;

const reader = new HoldfastReader({ urls: "http://a" });
useHistory(reader, (await reader.chat(chat.name).read({ last: 1 }))[0]?.finishReason);
// @ts-expect-error A reader cannot write.
reader.chat(chat.name).ask("c", "why?");

const handler: Handler<number> = (_, { attempt }) => attempt + 1;
handler({ value: 1, offset: "0", next: "2", time: null }, { stream: "a", generation: 1, attempt: 1, signal: AbortSignal.abort() });
await holdfast.work("id", handler);

// @ts-expect-error A writer takes values, not JSON text.
await holdfast.writer<Chat>("a").append("{}");
// @ts-expect-error A list and a prefix exclude each other.
holdfast.follow({ streams: ["a"], prefix: "a/" });
// @ts-expect-error The handler gets the type of the messages.
await holdfast.work<Chat>("id", ({ value }) => value.missing);
// @ts-expect-error A receiver must name its subscription.
await holdfast.verifyWebhook({ signature: "", body: "" });
