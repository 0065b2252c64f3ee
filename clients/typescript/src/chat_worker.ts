// Answers the questions of chats, in a pool of workers or in the receiver of a webhook.
import { type ChatMessage, conversationOf } from "./chat_conversation.js";
import { answerStreamOf, bucketOf, isQuestion, type Question, substituteOf } from "./chat_layout.js";
import { lossOf } from "./chat_losses.js";
import { subscribeToChats } from "./chat_subscription.js";
import { hasCode, requirePositive } from "./error.js";
import { FailResponse } from "./failure.js";
import { type Job, scopeOf } from "./job.js";
import { type Ending, Lifecycle } from "./lifecycle.js";
import { isJson } from "./message.js";
import { asProse } from "./parts.js";
import type { RespondOptions } from "./responding.js";
import type { Source } from "./source.js";
import type { Transport } from "./transport.js";
import { abortable } from "./waiting.js";
import { type Handler, logError } from "./wake.js";
import type { Webhook, WebhookOptions, WebhookRequest, WebhookResult } from "./webhook.js";
import type { WorkOptions } from "./work.js";
import { sendAlone } from "./write.js";

/** The question that `generate` answers. */
export interface QuestionContext extends Question {
  /** The name of its chat. */
  chat: string;
  job: Job;
}

type Output = ReturnType<Extract<Source<unknown>, (signal: AbortSignal) => unknown>>;

/** Calls the model. `messages` ends with the question. The result is that of a source of `respond()`. */
export type Generate = (messages: ChatMessage[], signal: AbortSignal, question: QuestionContext) => Output;

export interface AnswerOptions
  extends Pick<WorkOptions, "worker" | "signal" | "onError">, Pick<RespondOptions, "contentType" | "maxAttempts"> {
  /** The id of the subscription. Default: the name of the pattern's bucket. */
  subscription?: string;
  /** The most earlier turns in the conversation. Default: 10. */
  turns?: number;
  /** The most answers that this worker generates at once. Default: 16. */
  concurrency?: number;
  /** The time limit of an attempt. Default: 300,000. */
  timeoutMs?: number;
}

export interface AnswerWebhookOptions extends Omit<AnswerOptions, "concurrency" | "worker"> {
  /** The URL at which the application serves the receiver. */
  webhook: string;
}

/** Verifies a webhook, and responds when its questions are answered. */
export type Receiver = (request: Request) => Promise<Response>;

/** The calls of the client on which this is built. */
interface Client {
  respond(stream: string, source: Source<unknown>, options: RespondOptions): Promise<Ending>;
  work(subscription: string, handler: Handler<unknown>, options: WorkOptions): Promise<void>;
  verifyWebhook(request: WebhookRequest): Promise<Webhook>;
  handleWebhook(webhook: Webhook, handler: Handler<unknown>, options: WebhookOptions): Promise<WebhookResult>;
}

const OPTIONS: Record<keyof AnswerOptions | "webhook", true> = {
  concurrency: true,
  contentType: true,
  maxAttempts: true,
  onError: true,
  signal: true,
  subscription: true,
  timeoutMs: true,
  turns: true,
  webhook: true,
  worker: true,
};

export async function answer(
  client: Client,
  transport: Transport,
  pattern: string,
  generate: Generate,
  options: AnswerOptions & { webhook?: string },
): Promise<Receiver | undefined> {
  const bucket = bucketOf(pattern);
  // An option of `respond()`, such as `ttlSeconds`, would have no effect.
  const unknown = Object.keys(options).filter((name) => !(name in OPTIONS));
  if (unknown.length > 0) throw new TypeError(`answer() has no option ${unknown.join(" or ")}`);
  const { subscription = bucket, webhook, concurrency = 16, timeoutMs = 300_000, worker, signal, onError } = options;
  // An unset variable must not turn a receiver into a worker, which would never resolve.
  if ("webhook" in options && !webhook) throw new TypeError(`webhook must be a URL, not ${JSON.stringify(webhook)}`);
  requirePositive({ concurrency, timeoutMs });
  const handler = handlerOf(client, transport, generate, options);
  try {
    await subscribeToChats(transport, subscription, pattern, webhook, signal);
  } catch (error) {
    // A shutdown of a worker is no error.
    if (webhook || !signal?.aborted) throw error;
  }
  const handling = { timeoutMs, signal, onError };
  if (webhook) return receiverOf(client, subscription, handler, handling);
  await client.work(subscription, handler, { ...handling, concurrency, worker });
  return undefined;
}

function handlerOf(client: Client, transport: Transport, generate: Generate, options: AnswerOptions): Handler<unknown> {
  const { turns = 10, contentType, maxAttempts, onError = logError } = options;
  // In a job, these errors would recur for ever.
  if (typeof generate !== "function") throw new TypeError(`generate must be a function, not ${typeof generate}`);
  if (!Number.isInteger(turns) || turns < 0) {
    throw new RangeError(`turns must be an integer of at least 0, not ${turns}`);
  }
  if (maxAttempts !== undefined) requirePositive({ maxAttempts });
  // Neither the conversation nor a page could use bytes.
  if (contentType !== undefined && !isJson(contentType) && !/^text\/./i.test(contentType)) {
    throw new TypeError(`contentType must be text/* or application/json, not ${JSON.stringify(contentType)}`);
  }
  return async (message, job) => {
    const { value, offset } = message;
    const chat = job.stream;
    // No retry could answer it, and the later questions must not wait.
    if (!isQuestion(chat, value)) {
      return onError(new TypeError(`skipped the message at ${offset}, which is not a question`), chat);
    }
    // The wake has read this question in advance. Its answer would outlive the chat.
    if ((await lossOf(transport, chat, message.next, job.signal)) === "deleted") return;
    // The later questions of a parked chat would never be answered.
    scopeOf(job).mayPark = false;
    // The reads are part of the source, so that their errors count as attempts and finally end the answer.
    const source = async (signal: AbortSignal) => {
      // This must follow the claim: see chat_losses.ts.
      if ((await lossOf(transport, chat, message.next, signal)) === "trimmed") throw new FailResponse();
      const messages = await conversationOf(transport, chat, { ...message, value }, turns, signal);
      return generate(messages, signal, { id: value.id, prompt: value.prompt, chat, job });
    };
    const stream = answerStreamOf(chat, value.id);
    try {
      await client.respond(stream, asProse(source), { job, contentType, maxAttempts });
    } catch (error) {
      if (!scopeOf(job).dismissUnusable(stream)) throw error;
      await failInSubstitute(transport, stream, job.signal);
      onError(error, chat);
    }
  };
}

/** Gives the readers of an answer an ending, without touching the stream that has its name. */
async function failInSubstitute(transport: Transport, answer: string, signal: AbortSignal): Promise<void> {
  const substitute = new Lifecycle(sendAlone(transport), substituteOf(answer));
  const fields = { "content-type": "text/plain", "stream-closed": "true", "stream-close-reason": "failed" };
  const { retryMs, session } = transport;
  await substitute.request("PUT", fields, { retryMs, session, signal }).catch((error: unknown) => {
    // A stop was first, or this name is unusable too. No retry would change either.
    if (!hasCode(error, "stream_exists", "stream_gone")) throw error;
  });
}

function receiverOf(
  client: Client,
  subscription: string,
  handler: Handler<unknown>,
  options: WebhookOptions,
): Receiver {
  return async (request) => {
    const signature = request.headers.get("webhook-signature");
    let webhook: Webhook;
    try {
      const body = await abortable(request.arrayBuffer(), options.signal);
      webhook = await abortable(client.verifyWebhook({ subscription, signature, body }), options.signal);
    } catch (error) {
      // Unlike a 500, neither status counts as a failure of the chat.
      if (hasCode(error, "invalid_webhook")) return new Response(null, { status: 401 });
      (options.onError ?? logError)(error);
      return new Response(null, { status: 503 });
    }
    const result = await client.handleWebhook(webhook, handler, options);
    return new Response(JSON.stringify(result), { headers: { "content-type": "application/json" } });
  };
}
