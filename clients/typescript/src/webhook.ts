// Verifies and handles the requests of a webhook subscription.
import { fromBase64 } from "./base64.js";
import { HoldfastError } from "./error.js";
import type { Failure } from "./job.js";
import type { SigningKeys } from "./keys.js";
import { type Ack, Lease, type Wake } from "./lease.js";
import { subscriptionPath } from "./paths.js";
import type { Transport } from "./transport.js";
import { recordUnfinished, takeRepeated } from "./turns.js";
import { handleWake, type Handler, type HandlingOptions, logError, validateHandling } from "./wake.js";
import { onAbort, throwIfAborted } from "./waiting.js";

export interface WebhookRequest {
  /**
   * The id of the subscription that this receiver serves. One key signs for all subscriptions, including those of other
   * clients.
   */
  subscription: string;
  /** The value of the header `Webhook-Signature`. */
  signature: string | string[] | null | undefined;
  /** The body as it was received. JSON that was parsed and serialized again may differ. */
  body: string | Uint8Array | ArrayBuffer;
}

/** The body of a webhook. */
export interface Webhook extends Wake {
  subscription_id: string;
  callback_url: string;
  callback_token: string;
  lease_ttl_ms: number;
}

export interface WebhookOptions extends HandlingOptions {
  /** When it aborts, so does the handler's, no further message is handled, and the call rejects. */
  signal?: AbortSignal;
}

/** The body of a response that acknowledges all streams of the wake, except those that it lists. */
export interface WebhookResult {
  done: true;
  failed: Failure[];
  /** The progress in streams that were handled only in part. */
  acks?: Ack[];
}

/** An Ed25519 signature has 64 bytes, or 86 characters. */
const SIGNATURE = /^t=(\d+),kid=([^,]+),ed25519=([\w-]{86})$/;
/** Bounds the time in which a captured request can be replayed. */
const TOLERANCE_S = 300;
/** The server reads 64 KiB of a response. */
const RESULT_BYTES_MAX = 60_000;
/** The webhooks that have a provisional result. A receiver may handle one again, and its success must replace that. */
const prepared = new WeakSet<Webhook>();

export async function verifyWebhook(
  keys: SigningKeys,
  { subscription, signature: header, body }: WebhookRequest,
): Promise<Webhook> {
  const bytes = bytesOf(body);
  const invalid = (reason: string) => new HoldfastError("invalid_webhook", reason, { status: 401 });
  const [, time, kid, signature] = SIGNATURE.exec(String(header)) ?? [];
  if (!time || !kid || !signature) throw invalid("Webhook-Signature is missing or malformed");
  if (Math.abs(Date.now() / 1000 - Number(time)) > TOLERANCE_S) {
    throw invalid(`the timestamp is more than ${TOLERANCE_S} s from the current time`);
  }
  const key = await keys.get(kid);
  if (!key) throw invalid("the signing key is unknown");
  const signed = await new Blob([`${time}.`, bytes]).arrayBuffer();
  if (!(await crypto.subtle.verify("Ed25519", key, fromBase64(signature), signed))) {
    throw invalid("the signature does not match the body");
  }
  const webhook = JSON.parse(new TextDecoder().decode(bytes)) as Webhook;
  if (webhook.subscription_id !== subscription) throw invalid("the webhook belongs to another subscription");
  return webhook;
}

export async function handleWebhook<T>(
  transport: Transport,
  webhook: Webhook,
  handler: Handler<T>,
  options: WebhookOptions,
): Promise<WebhookResult> {
  const { signal, onError = logError } = options;
  validateHandling(handler, options);
  const claim = { ...webhook, token: webhook.callback_token };
  const lease = new Lease(transport, subscriptionPath(webhook.subscription_id), "callback", claim);
  const unlink = onAbort(signal, (reason) => lease.abandon(reason));
  try {
    // Only the response acknowledges, because the receiver may still roll back.
    const isRepeated = takeRepeated(webhook.subscription_id, webhook.streams);
    const turnMs = isRepeated ? Infinity : options.turnMs;
    const handling = { ...options, subscription: webhook.subscription_id, turnMs, handler, lease };
    const { failed, unfinished } = await handleWake(transport, webhook, handling);
    throwIfAborted(signal);
    if (lease.signal.aborted) onError(lease.signal.reason);
    else {
      const names = new Set(unfinished.map(({ stream }) => stream));
      recordUnfinished(
        webhook.subscription_id,
        webhook.streams.filter(({ path }) => names.has(path)),
      );
    }
    // The response acknowledges every stream that it does not list. With `acks` alone, a receiver that builds its own
    // response would acknowledge the unhandled messages.
    failed.push(...unfinished);
    const partial = new Set(failed.map(({ stream }) => stream));
    const acks = lease.progress.filter(({ stream }) => partial.has(stream));
    // A receiver that responds with a fixed `done` would otherwise acknowledge the unhandled messages.
    if (failed.length > 0 || prepared.has(webhook)) {
      prepared.add(webhook);
      await lease.prepare(failed, acks, signal).catch((error: unknown) => {
        throwIfAborted(signal);
        onError(error);
      });
    }
    return withinLimit({ done: true, failed, ...(acks.length > 0 && { acks }) });
  } finally {
    unlink();
    lease.abandon(undefined);
  }
}

/** Gives up the error messages, and then all progress that does not fit. Those messages are delivered again. */
function withinLimit(result: WebhookResult): WebhookResult {
  const fits = (body: WebhookResult) => bytesOf(JSON.stringify(body)).length <= RESULT_BYTES_MAX;
  if (fits(result)) return result;
  let { acks = [] } = result;
  let failed = result.failed.map((failure) => ({ ...failure, error: "" }));
  if (fits({ ...result, failed })) return { ...result, failed };
  // A failure without a stream applies to all that are not listed.
  const others = { error: "the response is too large", interrupted: true, delay_ms: 0 } as Failure;
  while (!fits({ done: true, failed, acks })) {
    failed = failed.slice(0, failed.length / 2);
    acks = acks.slice(0, acks.length / 2);
  }
  return { done: true, failed: [...failed, others], acks };
}

function bytesOf(body: WebhookRequest["body"]): Uint8Array<ArrayBuffer> {
  if (typeof body === "string") return new TextEncoder().encode(body);
  if (body instanceof ArrayBuffer || ArrayBuffer.isView(body)) return new Uint8Array(body);
  throw new TypeError("body must be the text or the bytes of the request, not parsed JSON");
}
