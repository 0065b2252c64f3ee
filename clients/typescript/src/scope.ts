// The responses of one job. The job succeeds only when all of them have ended, whatever its handler does with their
// errors.
import type { JobAddress } from "./seq.js";

/** What the jobs of one stream in a wake share. */
export interface JobOrigin {
  address: JobAddress;
  /** Returns a rank above those of all earlier responses of the subscription. */
  nextRank: () => string;
  /** That of the subscription. */
  maxAttempts: number;
  /** Makes the server count a death of this process as a failure of the job. */
  confirmDelivery: () => Promise<void>;
  onError: (error: unknown) => void;
}

/** A call of `respond()`, as its job sees it. */
export interface ResponseAttempt {
  /** Its position among the attempts of the response. */
  readonly number: number;
  /** Its failure ends the response. */
  readonly isLast: boolean;
  /** It has failed because no attempt can use the name of the response. */
  readonly hasUnusableName: boolean;
  /** False if that is unknown. */
  hasEnded(): Promise<boolean>;
  /** Records in the response why its job gives it up for now. Returns whether the response has ended instead. */
  suspend(stage: Suspension): Promise<boolean>;
}

export type Suspension = "delayed" | "refunded";

export class Scope {
  readonly origin: JobOrigin;
  /** The job has succeeded, so it will not retry a response that begins now. */
  hasSucceeded = false;
  /** A response or its job has needed more than one attempt. */
  wasRetried = false;
  /** Otherwise a source that throws `Park` only fails its response. */
  mayPark = true;
  /** The end of what the handler has appended right behind its message, and what needs no job of its own. */
  handledUpTo: string | undefined;
  readonly #running = new Map<ResponseAttempt, Promise<unknown>>();
  /** The latest attempt of each response that is not known to have ended, by stream. */
  readonly #open = new Map<string, { attempt: ResponseAttempt; error?: unknown }>();

  constructor(origin: JobOrigin) {
    this.origin = origin;
  }

  /** Whether a response would turn a timeout into its ending. */
  get hasLastAttempt(): boolean {
    return [...this.#running.keys()].some(({ isLast }) => isLast);
  }

  /** `ended` is the result of `respond()`, which resolves only with an ending. */
  async track<T>(stream: string, attempt: ResponseAttempt, ended: Promise<T>): Promise<T> {
    const entry: { attempt: ResponseAttempt; error?: unknown } = { attempt };
    this.#open.set(stream, entry);
    this.#running.set(attempt, ended);
    try {
      const ending = await ended;
      this.#open.delete(stream);
      return ending;
    } catch (error) {
      entry.error = error;
      throw error;
    } finally {
      this.#running.delete(attempt);
      this.wasRetried ||= attempt.number > 1;
    }
  }

  /** Whether the last attempt of a response has found its name unusable. */
  isUnusable(stream: string): boolean {
    const attempt = this.#open.get(stream)?.attempt;
    return Boolean(attempt?.hasUnusableName && attempt.isLast);
  }

  /** Lets the job succeed without this response. The caller must give its readers an ending in another way. */
  dismiss(stream: string): void {
    this.#open.delete(stream);
  }

  /** Follows the return of the handler. Waits for its responses, and throws the error of one that is still open. */
  async finish(): Promise<void> {
    while (this.#running.size > 0 || this.#open.size > 0) {
      await Promise.allSettled(this.#running.values());
      for (const [stream, entry] of [...this.#open]) {
        if (this.#running.has(entry.attempt)) continue;
        // The handler may have ended the response in another way.
        if (!(await entry.attempt.hasEnded())) throw entry.error;
        if (this.#open.get(stream) === entry) this.#open.delete(stream);
      }
    }
    this.hasSucceeded = true;
  }

  /** Precedes the report that the job has failed. Returns whether a response has been stopped since its failure. */
  async suspend(stage: Suspension): Promise<boolean> {
    const ended = await Promise.all([...this.#open.values()].map(({ attempt }) => attempt.suspend(stage)));
    return ended.includes(true);
  }
}
