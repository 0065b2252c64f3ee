// Answers the questions of all chats. Start as many of these processes as you need.
import { FailResponse, type Generate } from "@holdfast/client";
import { modelMessagesOf, uiMessagesOf } from "@holdfast/client/ai-sdk";
import { convertToModelMessages, isStepCount, readUIMessageStream, streamText, toUIMessageStream } from "ai";
import { z } from "zod";

import { holdfast } from "../holdfast.ts";
import { model } from "./model.ts";
import { TONES } from "./tones.ts";
import { toolsWith } from "./tools.ts";

/** The page sends `body`, so it can be anything. */
const Input = z.object({ body: z.object({ tone: z.enum(TONES) }) }).catch({ body: { tone: TONES[0] } });

const generate: Generate = async (_, abortSignal, question) => {
  if (/password/i.test(question.prompt)) throw new FailResponse({ type: "error", errorText: "Do not send passwords." });

  const { tone } = Input.parse(question.input).body;
  const tools = toolsWith(question.once);
  const result = streamText({
    model,
    instructions: `You are the assistant of a bookshop. Write plain text without Markdown. Be ${tone}.`,
    messages: await modelMessagesOf(question, { readUIMessageStream, convertToModelMessages, tools }),
    tools,
    toolApproval: { orderBook: "user-approval" },
    stopWhen: isStepCount(5),
    abortSignal,
  });
  return uiMessagesOf(result, { toUIMessageStream, tools });
};

const shutdown = new AbortController();
process.once("SIGTERM", () => shutdown.abort());
await holdfast.answer("next-chats/*/*", generate, { contentType: "application/json", signal: shutdown.signal });
