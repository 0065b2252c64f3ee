// Turns the values of a writer into the body of an append.

/** ASCII text or bytes, so that `length` is the size in the stream. */
export type Encoded = string | Uint8Array;

/** A message of a JSON stream ends with a comma, as it does in the stream. */
export function encode(value: unknown, isJson: boolean): Encoded {
  // Copied, because the caller may reuse its buffer.
  if (value instanceof Uint8Array && !isJson) return new Uint8Array(value);
  if (value instanceof Uint8Array) throw new TypeError("a JSON stream takes values, not bytes");
  const text = isJson ? JSON.stringify(value) : value;
  if (typeof text !== "string") {
    throw new TypeError(`this content type takes ${isJson ? "JSON" : "a string or a Uint8Array"}, not ${typeof value}`);
  }
  const stored = isJson ? `${text},` : text;
  return /[\u0080-\uffff]/.test(text) ? new TextEncoder().encode(stored) : stored;
}

export function bodyOf(parts: Encoded[], isJson: boolean): string | Uint8Array<ArrayBuffer> {
  if (parts.every((part) => typeof part === "string")) {
    return isJson ? `[${parts.join("").slice(0, -1)}]` : parts.join("");
  }
  const encoder = new TextEncoder();
  let length = isJson ? 1 : 0;
  const body = new Uint8Array(parts.reduce((sum, part) => sum + part.length, length));
  for (const part of parts) {
    body.set(typeof part === "string" ? encoder.encode(part) : part, length);
    length += part.length;
  }
  if (isJson) [body[0], body[length - 1]] = ["[".charCodeAt(0), "]".charCodeAt(0)];
  return body;
}
