// Messages, and their qualified offsets: `OFFSET~INCARNATION`.

/**
 * A message of a JSON stream. In other streams, it is a run of data whose `value` is a string for `text/*`, and
 * otherwise a `Uint8Array`.
 */
export interface Message<T = unknown> {
  value: T;
  /** The qualified offset at which the message starts. It identifies the message within its stream. */
  offset: string;
  /** The qualified offset after the message. */
  next: string;
  /** The commit time (RFC 3339), or null if the stream is not JSON or the record predates commit times. */
  time: string | null;
}

/** `cancelled`: by a stop button. `abandoned`: by the server, after the stream's idle timeout. */
export type CloseReason = "complete" | "failed" | "cancelled" | "abandoned";

export function closeReasonOf(headers: Headers): CloseReason {
  return (headers.get("stream-close-reason") ?? "complete") as CloseReason;
}

/** The parameters with which a read returns a `Message` for each message. Only nodes of 0.6.0 need `offsets`. */
export const AS_MESSAGES = { envelope: true, offsets: "qualified" };

/** For a read from which a conclusion follows, such as that a stream is missing. A node may default to local reads. */
export const LINEARIZABLE = { consistency: "linearizable" };

export function incarnationOf(qualified: string): string {
  return qualified.slice(qualified.indexOf("~") + 1);
}

/** Whether nothing can precede this qualified offset. */
export function isBeginning(qualified: string): boolean {
  return /^0+~/.test(qualified);
}

export function bytesBetween(from: string, to: string): number {
  return parseInt(to, 10) - parseInt(from, 10);
}

/** Whether a reader at `position` would miss data, or a deletion, if it continued at this qualified offset. */
export function isGap(position: string, offset: string): boolean {
  const isRecreated = position.includes("~") && incarnationOf(position) !== incarnationOf(offset);
  return isRecreated || bytesBetween(position, offset) > 0;
}

/** Returns a function that subtracts a number of bytes from this qualified offset. */
export function offsetsBefore(qualified: string): (bytes: number) => string {
  const digits = qualified.indexOf("~");
  const end = parseInt(qualified, 10);
  const suffix = qualified.slice(digits);
  return (bytes) => String(end - bytes).padStart(digits, "0") + suffix;
}

export function isJson(contentType: string): boolean {
  return /^application\/json\s*(;|$)/i.test(contentType);
}
