// Messages, and their qualified offsets: `OFFSET~INCARNATION`.

/** A message of a JSON stream. In other streams, it is a run of data whose `value` is a string for `text/*`, and otherwise a `Uint8Array`. */
export interface Message<T = unknown> {
  value: T;
  /** The qualified offset at which the message starts. It identifies the message within its stream. */
  offset: string;
  /** The qualified offset after the message. */
  next: string;
  /** The commit time (RFC 3339), or null if the stream is not JSON or the record predates commit times. */
  time: string | null;
}

/** The parameters with which a read returns a `Message` for each message. */
export const AS_MESSAGES = { envelope: true, offsets: "qualified" };

export function incarnationOf(qualified: string): string {
  return qualified.slice(qualified.indexOf("~") + 1);
}

/** Whether nothing can precede this qualified offset. */
export function isBeginning(qualified: string): boolean {
  return /^0+~/.test(qualified);
}
