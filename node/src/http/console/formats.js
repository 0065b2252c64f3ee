// Content of streams as people read it: text, JSON messages, and other bytes in hexadecimal digits.
import { element, size } from "./page.js";

const HEX_ROW = 16;
/** A message that is longer than this is only shown up to here. */
const MESSAGE_MAX = 50_000;
/** JSON that fits into this many characters stays on one line. */
const LINE_MAX = 90;

/** Whether a media type is that of JSON streams. */
export const isJson = (type) => type.split(";")[0].trim().toLowerCase() === "application/json";

/** How content of this media type, which begins with these bytes, is shown: `json`, `text` or `hex`. */
export function kindOf(type, bytes) {
  if (isJson(type)) return "json";
  if (/^\s*text\//i.test(type)) return "text";
  try {
    const text = new TextDecoder("utf-8", { fatal: true }).decode(bytes.subarray(0, 4096), { stream: true });
    // Control characters except for tabs and line ends.
    return /[\0-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(text) ? "hex" : "text";
  } catch {
    return "hex";
  }
}

/** Makes elements of one part after the other. */
export class Formatter {
  constructor(kind) {
    this.kind = kind;
    this.decoder = new TextDecoder();
  }

  /** An element with the bytes that begin at `offset`. */
  format(bytes, offset) {
    if (this.kind === "json") return element("div", {}, splitArray(new TextDecoder().decode(bytes)).map(showMessage));
    if (this.kind === "hex") return element("div", { class: "hex" }, hexRows(bytes, offset));
    return element("span", {}, this.decoder.decode(bytes, { stream: true }));
  }
}

function hexRows(bytes, offset) {
  const rows = [];
  for (let at = 0; at < bytes.length; at += HEX_ROW) {
    const row = bytes.subarray(at, at + HEX_ROW);
    const digits = [...row].map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
    const text = [...row].map((byte) => (byte > 0x1f && byte < 0x7f ? String.fromCharCode(byte) : "·")).join("");
    rows.push(`${String(offset + at).padStart(8)}  ${digits.padEnd(3 * HEX_ROW)} ${text}`);
  }
  return `${rows.join("\n")}\n`;
}

/** The texts of an array's elements, as they were stored: parsing them would round large numbers and sort keys. */
export function splitArray(text) {
  const found = [];
  let depth = 0, begin = 1;
  for (let at = 0; at < text.length; at++) {
    const sign = text[at];
    if (sign === '"') {
      while (text[++at] !== '"') if (text[at] === "\\") at++;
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

function showMessage(text) {
  const isLong = text.length > MESSAGE_MAX;
  return element("div", { class: "message" },
    isLong ? text.slice(0, MESSAGE_MAX) : layOut(text),
    isLong && element("p", { class: "note" }, `Truncated for display. The full message is ${size(new Blob([text]).size)}.`));
}

/** JSON with line breaks, indentation and colours where it is long. */
function layOut(text) {
  const tokens = text.match(/"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]|[^\s[\]{},:"]+/g) ?? [];
  const parts = [];
  let at = 0;

  const plain = (text) => (typeof parts.at(-1) === "string" ? (parts[parts.length - 1] += text) : parts.push(text));
  const scalar = (isKey) => {
    const token = tokens[at++];
    const kind = isKey ? "key" : token.startsWith('"') ? "string" : "number";
    parts.push(element("span", { class: kind }, token));
  };
  /** Where the array or object ends that begins at `at`, if it fits into a line. */
  const endOnLine = () => {
    let depth = 0, length = 0;
    for (let end = at; length <= LINE_MAX; end++) {
      length += tokens[end].length + (tokens[end] === "," || tokens[end] === ":" ? 1 : 0);
      if ("[{".includes(tokens[end])) depth++;
      else if ("]}".includes(tokens[end]) && --depth === 0) return length <= LINE_MAX;
    }
    return false;
  };
  const value = (indent, isOnLine) => {
    const open = tokens[at];
    if (open !== "[" && open !== "{") return scalar(false);
    const fits = isOnLine || endOnLine();
    const line = (depth) => (fits ? "" : `\n${"  ".repeat(depth)}`);
    plain(open);
    at++;
    while (tokens[at] !== "]" && tokens[at] !== "}") {
      plain(line(indent + 1));
      if (open === "{") {
        scalar(true);
        plain(": ");
        at++;
      }
      value(indent + 1, fits);
      if (tokens[at] === ",") {
        plain(fits ? ", " : ",");
        at++;
      }
    }
    plain(line(indent) + tokens[at++]);
  };
  value(0, false);
  return parts;
}
