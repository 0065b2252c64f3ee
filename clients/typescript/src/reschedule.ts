// Makes the server forget the failures and the delay of a job.
import { subscriptionPath } from "./paths.js";
import type { JobAddress } from "./seq.js";
import type { Call, Transport } from "./transport.js";
import { sleep } from "./waiting.js";

/** Covers an election. */
const RETRY_MS = 3000;
/** A wake that is about to end takes a round trip for that, unless its worker has died. */
const PAUSES_MS = [50, 150, 300, 500, 1000];

interface Options {
  signal?: Call["signal"];
  /** The generation of a wake that is about to delay the job. An earlier request would have no effect. */
  afterWake?: number;
}

/** It never rejects: the caller's own work does not depend on it, and its client may lack the permission. */
export async function reschedule(transport: Transport, job: JobAddress, { signal, afterWake }: Options): Promise<void> {
  const call = { idempotent: true, persistent: true, retryMs: Math.min(RETRY_MS, transport.retryMs), signal };
  try {
    const path = subscriptionPath(job.subscription);
    if (afterWake !== undefined) await awaitEndOfWake(transport, path, afterWake, call);
    await transport.request(`${path}/retry`, { ...call, json: { streams: [job.stream] } });
  } catch {
    // The job keeps its schedule.
  }
}

async function awaitEndOfWake(transport: Transport, path: string, generation: number, call: Call): Promise<void> {
  for (const pauseMs of PAUSES_MS) {
    const response = await transport.request(`${path}/status`, call);
    const { wakes } = (await response.json()) as { wakes: { generation: number }[] };
    if (!wakes.some((wake) => wake.generation === generation)) return;
    await sleep(pauseMs, call.signal);
  }
}
