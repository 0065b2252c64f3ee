// Sets up the subscription that hands the questions of chats to workers or to a webhook.
import { hasCode, HoldfastError } from "./error.js";
import { subscriptionPath } from "./paths.js";
import { Subscription, type SubscriptionConfig } from "./subscription.js";
import type { Transport } from "./transport.js";

/** There is no `max_attempts`. A response counts its own attempts, and a parked chat would leave its answers open. */
const SETTINGS = { start: "earliest", fork_start: "fork_offset", concurrency: 256, lease_ttl_ms: 10_000 } as const;

/** What decides which questions arrive, and where. An operator may tune everything else. */
function essentialsOf({ pattern, webhook, fork_start = "earliest" }: SubscriptionConfig): Record<string, string | null> {
  return { pattern: pattern ?? null, "webhook.url": webhook?.url ?? null, fork_start };
}

/** Creates the subscription, or checks that the existing one is suitable. It never changes one. */
export async function subscribeToChats(transport: Transport, id: string, pattern: string, url: string | undefined, signal: AbortSignal | undefined): Promise<void> {
  const delivery = url === undefined ? { wake_stream: `wake/${id}` } : { webhook: { url } };
  const config = { ...SETTINGS, ...delivery, pattern };
  try {
    await new Subscription(transport, id, signal).create(config);
  } catch (error) {
    if (!hasCode(error, "SUBSCRIPTION_ALREADY_EXISTS")) throw error;
    const response = await transport.request(subscriptionPath(id), { persistent: true, retryMs: transport.retryMs, signal });
    const actual = essentialsOf((await response.json()) as SubscriptionConfig);
    for (const [field, value] of Object.entries(essentialsOf(config))) {
      if (actual[field] === value) continue;
      const problem = `the subscription ${id} has ${field} ${JSON.stringify(actual[field])} instead of ${JSON.stringify(value)}`;
      throw new HoldfastError(error.code, `${problem}; update or delete it, or pass another subscription`, { status: error.status });
    }
  }
}
