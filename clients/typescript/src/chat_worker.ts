// Answers the questions of chats, in a pool of workers or in the receiver of a webhook.
import { hasCode, requirePositive } from "./error.js";
import { isJson } from "./message.js";
import type { RespondOptions } from "./responding.js";
import { abortable, withGrace } from "./waiting.js";
import { type Handler, logError } from "./wake.js";
import type { Webhook, WebhookOptions, WebhookRequest, WebhookResult } from "./webhook.js";
import type { WorkOptions } from "./work.js";
import type { Writing } from "./writer.js";
import { type Answerer, Answering, type Generate } from "./chat_answering.js";
import { askedIn, bucketOf, isRecord, titleIn } from "./chat_layout.js";
import { requireCount } from "./chat_reader.js";
import { subscribeToChats } from "./chat_subscription.js";

export interface AnswerOptions
  extends
    Pick<WorkOptions, "worker" | "signal" | "onError">,
    Pick<RespondOptions, "contentType" | "maxAttempts" | "retryAfterTools"> {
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
  work(subscription: string, handler: Handler<unknown>, options: WorkOptions): Promise<void>;
  verifyWebhook(request: WebhookRequest): Promise<Webhook>;
  handleWebhook(webhook: Webhook, handler: Handler<unknown>, options: WebhookOptions): Promise<WebhookResult>;
}

const OPTIONS: Record<keyof AnswerOptions | "webhook", true> = {
  concurrency: true,
  contentType: true,
  maxAttempts: true,
  onError: true,
  retryAfterTools: true,
  signal: true,
  subscription: true,
  timeoutMs: true,
  turns: true,
  webhook: true,
  worker: true,
};

export async function answer(
  client: Client,
  writing: Writing,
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
  const handler = handlerOf(answererOf(writing, subscription, generate, options));
  try {
    await subscribeToChats(writing.transport, subscription, pattern, webhook, signal);
  } catch (error) {
    // A shutdown of a worker is no error.
    if (webhook || !signal?.aborted) throw error;
  }
  const handling = { timeoutMs, signal, onError };
  if (webhook) return receiverOf(client, subscription, handler, handling);
  await client.work(subscription, handler, { ...handling, concurrency, worker });
  return undefined;
}

function answererOf(client: Writing, subscription: string, generate: Generate, options: AnswerOptions): Answerer {
  const { turns = 10, contentType, maxAttempts, retryAfterTools, onError = logError } = options;
  // In a job, these errors would recur for ever.
  if (typeof generate !== "function") throw new TypeError(`generate must be a function, not ${typeof generate}`);
  requireCount("turns", turns);
  if (maxAttempts !== undefined) requirePositive({ maxAttempts });
  // Neither the conversation nor a page could use bytes.
  if (contentType !== undefined && !isJson(contentType) && !/^text\/./i.test(contentType)) {
    throw new TypeError(`contentType must be text/* or application/json, not ${JSON.stringify(contentType)}`);
  }
  return { client, subscription, generate, turns, response: { contentType, maxAttempts, retryAfterTools }, onError };
}

function handlerOf(answerer: Answerer): Handler<unknown> {
  const { transport } = answerer.client;
  return async (message, job) => {
    const { value, offset } = message;
    const chat = job.stream;
    const asked = askedIn(chat, message);
    if (asked) {
      // The last attempt closes its response at the time limit, and must still fold it.
      await withGrace(job.signal, (signal) => new Answering(answerer, { transport, chat, signal }, asked, job).run());
    } else if (!isRecord(value) && titleIn(value) === undefined) {
      // No retry could answer it, and the later questions must not wait.
      answerer.onError(new TypeError(`skipped the message at ${offset}, which is not a question`), chat);
    }
  };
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
