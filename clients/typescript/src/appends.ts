// Sends the appends of one handle in order, and merges those that wait for the same request.
// The official client merges them too, but then the server checks only the last `seq`, and one append's invalid
// body or abort fails the others.
import type { AppendOptions } from "@durable-streams/client";

import { bytesOf, type Data } from "./batch.js";
import { isJson } from "./message.js";
import type { Session } from "./token.js";
import { abortable, onAbort, onAllAborted } from "./waiting.js";

type Options = Pick<AppendOptions, "contentType" | "seq" | "signal"> & { session: Session };
export type Post = (data: Data, options: Options) => Promise<void>;

interface Entry extends Options {
  data: Data;
  resolve: () => void;
  reject: (error: unknown) => void;
}

/** The server has stored nothing, and one append or the total size may be the cause. */
const BODY_STATUSES = [400, 413];
const CONFLICT = 409;

export class AppendQueue {
  readonly #post: Post;
  readonly #signal: AbortSignal | undefined;
  #waiting: Entry[] = [];
  #isSending = false;

  constructor(post: Post, signal: AbortSignal | undefined) {
    this.#post = post;
    this.#signal = signal;
  }

  append(data: Data, options: Options): Promise<void> {
    const stored = new Promise<void>((resolve, reject) => {
      this.#waiting.push({ ...options, data, resolve, reject });
    });
    if (!this.#isSending) void this.#drain();
    return abortable(stored, options.signal);
  }

  async #drain(): Promise<void> {
    this.#isSending = true;
    while (this.#waiting.length > 0) {
      const entries = this.#waiting.splice(0, mergeableCount(this.#waiting));
      await this.#store(entries).catch((error: unknown) => {
        // The user's waiting appends would meet the same outage, or be stored after a gap.
        const isAffected = ({ session }: Entry) => session === entries[0]!.session;
        for (const { reject } of [...entries, ...this.#waiting.filter(isAffected)]) reject(error);
        this.#waiting = this.#waiting.filter((entry) => !isAffected(entry));
      });
    }
    this.#isSending = false;
  }

  /** Settles the appends, or throws an error that is not specific to them. */
  async #store(all: Entry[]): Promise<void> {
    const entries = all.filter(({ signal }) => !signal?.aborted);
    if (entries.length === 0) return;
    const { contentType, seq, session } = entries[0]!;
    const unwanted = new AbortController();
    const unlinks = [
      onAllAborted(
        entries.map(({ signal }) => signal),
        () => unwanted.abort(),
      ),
      onAbort(this.#signal, (reason) => unwanted.abort(reason)),
    ];
    try {
      await this.#post(merge(entries), { contentType, seq, session, signal: unwanted.signal });
      for (const { resolve } of entries) resolve();
    } catch (error) {
      if (entries.every(({ signal }) => signal?.aborted)) return;
      const status = (error as { status?: number } | undefined)?.status ?? 0;
      if (status !== CONFLICT && !BODY_STATUSES.includes(status)) throw error;
      if (status === CONFLICT || entries.length === 1) return entries.forEach(({ reject }) => reject(error));
      const half = entries.length >> 1;
      await this.#store(entries.slice(0, half));
      await this.#store(entries.slice(half));
    } finally {
      for (const unlink of unlinks) unlink();
    }
  }
}

/** How many of the first appends can share a request. */
function mergeableCount(entries: Entry[]): number {
  if (entries.length === 1) return 1;
  const { contentType, session } = entries[0]!;
  const end = entries.findIndex(
    (entry) => entry.contentType !== contentType || entry.session !== session || !isMergeable(entry),
  );
  return end < 0 ? entries.length : Math.max(end, 1);
}

function isMergeable({ data, seq, contentType = "" }: Entry): boolean {
  // With `Stream-Mode: json`, the concatenation of "1" and "2" would be one message.
  if (seq || /^[^;]*\+json/i.test(contentType)) return false;
  try {
    // Invalid texts such as "[1" and "2]" would be valid together.
    return !isJson(contentType) || (JSON.parse(`[${textOf(data)}]`) as unknown[]).length > 0;
  } catch {
    return false;
  }
}

function merge(entries: Entry[]): Data {
  const parts = entries.map(({ data }) => data);
  if (parts.length === 1) return parts[0]!;
  // The official client adds the brackets.
  if (isJson(entries[0]!.contentType ?? "")) return parts.map(textOf).join(",");
  if (parts.every((part) => typeof part === "string")) return parts.join("");
  const chunks = parts.map(bytesOf);
  const body = new Uint8Array(chunks.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const chunk of chunks) {
    body.set(chunk, at);
    at += chunk.length;
  }
  return body;
}

function textOf(data: Data): string {
  return typeof data === "string" ? data : new TextDecoder().decode(data);
}
