// Splits response bodies into the records that the console displays.

/**
 * How a stream is split: into JSON messages, lines, or rows of 16 bytes.
 * @typedef {"json" | "text" | "hex"} Kind
 *
 * @typedef {object} StreamRecord
 * @property {number} offset
 * @property {number} next
 * @property {string} [json] A message as it is stored. Parsing it would round large numbers and reorder keys.
 * @property {string | null} [time] The commit time of a message; `null` if it was appended before times were stored.
 * @property {Uint8Array} [bytes] The content of any other record.
 */

export const HEX_ROW = 16;
/** A longer line is split into several records. */
const LINE_MAX = 4096;
const LINE_FEED = 0x0a;
const VALUE_KEY = ',"value":';

const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

/** @param {StreamRecord} record */
export const textOf = ({ json, bytes }) => json ?? decoder.decode(bytes);

/**
 * How to display a stream that is not JSON, judged by its first bytes.
 * @param {Uint8Array} bytes
 * @returns {Kind}
 */
export function detectKind(bytes) {
  try {
    new TextDecoder("utf-8", { fatal: true }).decode(bytes, { stream: true });
  } catch {
    return "hex";
  }
  return bytes.some((byte) => byte === 0x7f || (byte < 0x20 && !"\t\n\r".includes(String.fromCharCode(byte)))) ? "hex" : "text";
}

/**
 * The records of a response body. That of a JSON stream has envelopes.
 * @param {Uint8Array} bytes
 * @param {number} offset
 * @param {Kind} kind
 * @returns {StreamRecord[]}
 */
export function split(bytes, offset, kind) {
  if (kind === "json") return elementsOf(decoder.decode(bytes)).map(openEnvelope);
  const records = [];
  for (let begin = 0, end; begin < bytes.length; begin = end) {
    end = Math.min(bytes.length, kind === "hex" ? begin + HEX_ROW - ((offset + begin) % HEX_ROW) : lineEnd(bytes, begin));
    // A view would keep the whole response in memory.
    records.push({ offset: offset + begin, next: offset + end, bytes: bytes.slice(begin, end) });
  }
  return records;
}

/**
 * Splits two adjacent records again, if a response ended inside a line or row. Otherwise returns nothing.
 * @param {StreamRecord | undefined} left
 * @param {StreamRecord | undefined} right
 * @param {Kind} kind
 * @returns {StreamRecord[] | undefined}
 */
export function rejoin(left, right, kind) {
  if (!left || !right || kind === "json") return undefined;
  if (kind === "hex" ? left.next % HEX_ROW === 0 : left.bytes.at(-1) === LINE_FEED) return undefined;
  return split(Uint8Array.from([...left.bytes, ...right.bytes]), left.offset, kind);
}

function lineEnd(bytes, begin) {
  const length = bytes.subarray(begin, begin + LINE_MAX).indexOf(LINE_FEED) + 1;
  if (length) return begin + length;
  let end = begin + LINE_MAX;
  // Keeps a UTF-8 character in one record.
  for (let back = 0; back < 3 && (bytes[end] & 0xc0) === 0x80; back++) end--;
  return end;
}

/** The node writes the members in the order `offset`, `time`, `value`, `next`. */
function openEnvelope(text) {
  const [begin, end] = [text.indexOf(VALUE_KEY), text.lastIndexOf(',"next":')];
  const { offset, next, time } = JSON.parse(text.slice(0, begin) + text.slice(end));
  return { offset: bytesBefore(offset), next: bytesBefore(next), time, json: text.slice(begin + VALUE_KEY.length, end) };
}

/** The texts of the elements of a JSON array. */
function elementsOf(text) {
  const found = [];
  let depth = 0, begin = 1;
  for (let at = 0; at < text.length; at++) {
    const sign = text[at];
    if (sign === '"') {
      while (++at < text.length && text[at] !== '"') if (text[at] === "\\") at++;
    } else if (sign === "[" || sign === "{") depth++;
    else if (sign === "]" || sign === "}") depth--;
    if ((sign === "," && depth === 1) || depth === 0) {
      const one = text.slice(begin, at).trim();
      if (one) found.push(one);
      begin = at + 1;
      if (depth === 0) break;
    }
  }
  return found;
}

/**
 * The number in an offset, without its incarnation. 0 if there is none.
 * @param {string | null} offset
 */
export const bytesBefore = (offset) => Number(offset?.split("~")[0] ?? 0);
