// Renders the content of a record: a JSON message, a line of text, or a row of bytes.
import { element, size } from "./page.js";
import { HEX_ROW, textOf } from "./records.js";

/** Characters of a collapsed JSON message. */
const PREVIEW_MAX = 300;
/** Characters of an expanded JSON message that are indented and highlighted, and that are displayed at all. */
const LAYOUT_MAX = 50_000;
const DISPLAY_MAX = 500_000;
/** JSON that fits into this many characters stays on one line. */
const LINE_MAX = 70;
/** The closing quote is optional, because a preview may end inside a string. */
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?|[[\]{},:]|[^\s[\]{},:"]+/g;

/**
 * Whether a record looks different when it is expanded.
 * @param {import("./records.js").StreamRecord} record
 */
export const isExpandable = ({ json }) => json !== undefined && json.length > LINE_MAX;

/**
 * The content of a record, as children of an element.
 * @param {import("./records.js").StreamRecord} record
 * @param {import("./records.js").Kind} kind
 * @param {boolean} isExpanded
 */
export function format(record, kind, isExpanded) {
  if (kind === "hex") return hexRow(record);
  if (kind === "text") return textOf(record).replace(/\r?\n$/, "");
  const { json } = record;
  const total = () => size(record.next - record.offset);
  if (!isExpanded) return [oneLine(json.slice(0, PREVIEW_MAX)), json.length > PREVIEW_MAX && note(`… ${total()}`)];
  if (json.length <= LAYOUT_MAX) return layOut(json);
  return [json.slice(0, DISPLAY_MAX), json.length > DISPLAY_MAX && note(`… truncated. Copy or download to get all ${total()}.`)];
}

const note = (text) => element("span", { class: "note" }, text);

function hexRow({ bytes, offset }) {
  const indent = offset % HEX_ROW;
  const digits = "   ".repeat(indent) + [...bytes].map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
  const text = [...bytes].map((byte) => (byte > 0x1f && byte < 0x7f ? String.fromCharCode(byte) : "·")).join("");
  return `${digits.padEnd(3 * HEX_ROW)} ${" ".repeat(indent)}${text}`;
}

const scalarOf = (token, isKey) => element("span", { class: isKey ? "key" : token.startsWith('"') ? "string" : "literal" }, token);

/** Highlighted JSON without line breaks. The text may be incomplete. */
function oneLine(text) {
  return (text.match(JSON_TOKEN) ?? []).map((token, at, tokens) => {
    if (token === "," || token === ":") return `${token} `;
    return "[]{}".includes(token) ? token : scalarOf(token, tokens[at + 1] === ":");
  });
}

/** JSON with line breaks, indentation and colours where it is long. */
function layOut(text) {
  const tokens = text.match(JSON_TOKEN);
  const parts = [];
  let at = 0;

  const plain = (text) => (typeof parts.at(-1) === "string" ? (parts[parts.length - 1] += text) : parts.push(text));
  const scalar = (isKey) => parts.push(scalarOf(tokens[at++], isKey));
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
