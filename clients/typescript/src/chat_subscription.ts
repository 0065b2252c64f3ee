// Sets up the subscription that hands the questions of chats to workers or to a webhook.
import { hasCode, HoldfastError } from "./error.js";
import { subscriptionPath } from "./paths.js";
import { Subscription, type SubscriptionConfig } from "./subscription.js";
import type { Transport } from "./transport.js";

const SETTINGS = { start: "earliest", fork_start: "fork_offset", concurrency: 256, lease_ttl_ms: 10_000 } as const;

/**
 * Only with `max_attempts` does the server isolate a question that crashes its worker, which would otherwise use up the
 * attempts of that worker's other answers. The limit is never reached, because a parked chat would leave its answers
 * open. Webhooks get none: two restarts of their receiver would make all its answers wait for each other.
 */
const WORKER_MAX_ATTEMPTS = 1_000_000;

/** What decides which questions arrive, and where. An operator may tune everything else. */
function essentialsOf({
  pattern,
  webhook,
  fork_start = "earliest",
}: SubscriptionConfig): Record<string, string | null> {
  return { pattern: pattern ?? null, "webhook.url": webhook?.url ?? null, fork_start };
}

/** Creates the subscription, or checks that the existing one is suitable. It never changes one. */
export async function subscribeToChats(
  transport: Transport,
  id: string,
  pattern: string,
  url: string | undefined,
  signal: AbortSignal | undefined,
): Promise<void> {
  const delivery =
    url === undefined ? { wake_stream: `wake/${id}`, max_attempts: WORKER_MAX_ATTEMPTS } : { webhook: { url } };
  const config = { ...SETTINGS, ...delivery, pattern };
  try {
    await new Subscription(transport, id, signal).create(config);
  } catch (error) {
    if (!hasCode(error, "SUBSCRIPTION_ALREADY_EXISTS")) throw error;
    const response = await transport.request(subscriptionPath(id), {
      persistent: true,
      retryMs: transport.retryMs,
      signal,
    });
    const actual = essentialsOf((await response.json()) as SubscriptionConfig);
    for (const [field, value] of Object.entries(essentialsOf(config))) {
      if (actual[field] === value) continue;
      const problem = `the subscription ${id} has ${field} ${JSON.stringify(actual[field])} instead of ${JSON.stringify(value)}`;
      throw new HoldfastError(error.code, `${problem}; update or delete it, or pass another subscription`, {
        status: error.status,
      });
    }
  }
}
