// What the attempts of one answer pass on: the results of `once()`, their tool calls, and why the answer has failed.
import type { ToolResult } from "./tool_results.js";
import { throwIfAborted } from "./waiting.js";
import { loadBuffers } from "./chat_buffers.js";
import { type Asked, bufferOf, fieldsOf, type Outcome, STEPS } from "./chat_layout.js";
import type { ChatCall } from "./chat_log.js";
import { appendValue, SCRATCH_TTL_SECONDS } from "./chat_writes.js";

/**
 * Runs `step` unless an attempt of this answer has finished a step with this key, and returns the JSON of its result.
 * A step that is interrupted runs again, so it gets an idempotency key, which is the same in all attempts.
 */
export type Once = <T>(key: unknown, step: (idempotencyKey: string) => T | PromiseLike<T>) => Promise<Awaited<T>>;

export type FailureDetails = Pick<Outcome, "finishReason" | "rejected">;

/** A tool that `once()` has protected, as the chunks of a UI message stream: its input, if known, and its output. */
export interface ToolEntry {
  key: string;
  chunks: Record<string, unknown>[];
}

export interface Entry {
  key?: string;
  result?: unknown;
  tool?: ToolEntry;
  failure?: FailureDetails;
}

interface Finished {
  /** Returns a copy of the result, if that has JSON. */
  result: () => unknown;
  isStored: boolean;
}

/** No JSON text is empty. */
const THROWN = "";

/** A model may order the arguments of a tool differently in another attempt. */
export function canonicalJson(value: unknown): string {
  return JSON.stringify(value ?? null, (_, each: unknown) => {
    if (typeof each !== "object" || each === null || Array.isArray(each)) return each;
    return Object.fromEntries(Object.entries(each).sort(([one], [other]) => (one < other ? -1 : 1)));
  });
}

/** Returns null for a value without JSON, such as a BigInt. */
function jsonOf(encode: () => string | undefined): string | undefined | null {
  try {
    return encode();
  } catch {
    return null;
  }
}

const copiesOf = (json: string | undefined) => () => (json === undefined ? undefined : (JSON.parse(json) as unknown));

async function digestOf(text: string): Promise<string> {
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(text));
  return Array.from(new Uint8Array(digest, 0, 16), (byte) => byte.toString(16).padStart(2, "0")).join("");
}

export class Steps {
  readonly stream: string;
  readonly #call: ChatCall;
  readonly #buffer: string;
  readonly #running = new Map<string, Promise<Finished>>();
  readonly #writes: Promise<unknown>[] = [];
  /** What `once()` has returned or thrown, and no tool has reported yet. */
  readonly #unclaimed: { key: string; json: string }[] = [];
  #unsettled = 0;
  #entries: Promise<Entry[]> | undefined;
  #hasEnded = false;

  constructor(call: ChatCall, asked: Asked) {
    this.#call = call;
    this.#buffer = bufferOf(call.chat, asked);
    this.stream = this.#buffer + STEPS;
  }

  /** `signal` is that of the attempt. `onLateResult` follows a result that is stored after the abort. */
  onceFor(signal: AbortSignal, onLateResult: () => Promise<void>): Once {
    return async <T>(key: unknown, step: (idempotencyKey: string) => T | PromiseLike<T>): Promise<Awaited<T>> => {
      if (key === undefined || typeof step !== "function") throw new TypeError("once() takes a key and a function");
      const name = canonicalJson(key);
      const running = this.#running.get(name) ?? this.#run(name, step, signal);
      this.#running.set(name, running);
      this.#unsettled++;
      try {
        const finished = await running;
        // The TTL covers a failure.
        if (finished.isStored && signal.aborted) await onLateResult().catch(() => {});
        const result = finished.result() as Awaited<T>;
        if (finished.isStored) this.#unclaimed.push({ key: name, json: canonicalJson(result) });
        return result;
      } catch (error) {
        this.#running.delete(name);
        this.#unclaimed.push({ key: name, json: THROWN });
        throw error;
      } finally {
        this.#unsettled--;
      }
    };
  }

  /** The calls of `once()` whose tools have not reported a result. */
  get unreported(): number {
    return this.#unsettled + this.#unclaimed.length;
  }

  /** The calls so far were not those of tools, so they must not protect a tool that has the same result. */
  beginOutput(): void {
    this.#unclaimed.length = 0;
  }

  /** Whether the result of a tool is that of a call of `once()`. Each call protects one tool. */
  protects({ output, isError, part, call }: ToolResult): boolean {
    if (this.#unclaimed.length === 0) return false;
    const reported = isError ? THROWN : jsonOf(() => canonicalJson(output));
    const index = this.#unclaimed.findIndex(({ json }) => json === reported);
    if (index < 0) return false;
    const { key } = this.#unclaimed.splice(index, 1)[0]!;
    // The next attempt discards these chunks, and may not call the tool again.
    const chunks = (call ? [call, part] : [part]).map(fieldsOf);
    if (part.type === "tool-output-available") void this.#store({ tool: { key, chunks } });
    return true;
  }

  async storeFailure(failure: FailureDetails): Promise<void> {
    await this.#store({ failure });
  }

  /** Precedes the deletion of the stream, which a step that finishes later must not create again. */
  async end(): Promise<void> {
    this.#hasEnded = true;
    await Promise.all(this.#writes);
  }

  async #run(key: string, step: (idempotencyKey: string) => unknown, signal: AbortSignal): Promise<Finished> {
    this.#entries ??= this.#load();
    const entries = await this.#entries.catch((error: unknown) => {
      this.#entries = undefined;
      throw error;
    });
    const earlier = entries.find((entry) => entry.key === key);
    if (earlier) return { result: copiesOf(JSON.stringify(earlier.result)), isStored: true };
    const idempotencyKey = await digestOf(`${this.#buffer}\n${key}`);
    // Another attempt may be running.
    throwIfAborted(signal);
    const result = await step(idempotencyKey);
    // An error here would tell the model that the step has failed.
    const json = jsonOf(() => JSON.stringify(result));
    if (json === null) return { result: () => result, isStored: false };
    return { result: copiesOf(json), isStored: await this.#store({ key, result }) };
  }

  /** Returns whether the entry is known to be stored. An abort does not end this: the next attempt needs it. */
  #store(entry: Entry): Promise<boolean> {
    if (this.#hasEnded) return Promise.resolve(false);
    const headers = { "stream-create": "true", "stream-ttl": String(SCRATCH_TTL_SECONDS) };
    const stored = appendValue({ ...this.#call, signal: undefined }, this.stream, entry, { headers }).then(
      () => true,
      () => false,
    );
    this.#writes.push(stored);
    return stored;
  }

  async #load(): Promise<Entry[]> {
    const buffers = await loadBuffers(this.#call, [this.stream]);
    return buffers.get(this.stream)!.values.map(fieldsOf);
  }
}
