// Answers the questions of all chats.
import { FailResponse } from "@holdfast/client";
import { uiMessagesOf } from "@holdfast/client/ai-sdk";
import { stepCountIs, streamText, tool } from "ai";
import { z } from "zod";

import { holdfast } from "./holdfast.mjs";
import { model } from "./model.mjs";

const weather = tool({
  description: "The weather in a city",
  inputSchema: z.object({ city: z.string() }),
  execute: ({ city }) => `sunny in ${city}`,
});

function generate(messages, abortSignal, { prompt }) {
  if (prompt.includes("password")) throw new FailResponse({ type: "error", errorText: "Do not send passwords." });
  return uiMessagesOf(streamText({ model, messages, abortSignal, tools: { weather }, stopWhen: stepCountIs(5) }));
}

const shutdown = new AbortController();
process.once("SIGTERM", () => shutdown.abort());
await holdfast.answer("next-chats/*/*", generate, { contentType: "application/json", signal: shutdown.signal });
