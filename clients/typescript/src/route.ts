// Learns whether `POST /v1/append` works, which a proxy may reject in any way.
// A failure alone proves nothing, because an outage looks the same. It counts if a single request then gets through.

const STRIKES_MAX = 3;
const RETRY_AFTER_MS = 60_000;
/** A character takes at most three bytes, and the server accepts 2 MiB. */
const CHARACTERS_MAX = 512 << 10;

export class AppendRoute {
  #isInDoubt = false;
  #hasWorked = false;
  #strikes = 0;
  #blockedUntil = 0;
  #reduced = { characters: CHARACTERS_MAX, until: 0 };

  get isUsable(): boolean {
    return !this.#isInDoubt && (this.#strikes < STRIKES_MAX || performance.now() >= this.#blockedUntil);
  }

  /** The limit on the items of a request. */
  get maxCharacters(): number {
    return performance.now() < this.#reduced.until ? this.#reduced.characters : CHARACTERS_MAX;
  }

  recordSuccess(): void {
    this.#isInDoubt = false;
    this.#hasWorked = true;
    this.#strikes = 0;
  }

  recordFailure(): void {
    this.#isInDoubt = true;
  }

  recordTooLarge(characters: number): void {
    this.#reduced = {
      characters: Math.min(this.maxCharacters, characters / 2),
      until: performance.now() + RETRY_AFTER_MS,
    };
  }

  /** The cluster has responded to a single request. */
  recordSingleReply(): void {
    if (!this.#isInDoubt) return;
    this.#isInDoubt = false;
    this.#strikes++;
    // A route that has worked has probably met intermittent faults, and single requests carry far fewer writes.
    const blockedMs = this.#hasWorked ? 250 * 2 ** (this.#strikes - STRIKES_MAX) : Infinity;
    this.#blockedUntil = performance.now() + Math.min(blockedMs, RETRY_AFTER_MS);
  }
}
