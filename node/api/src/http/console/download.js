// Saves the displayed records or a whole stream as a file.
import { field, openDialog } from "./forms.js";
import { element, size } from "./page.js";
import { SCAN_LIMITS } from "./reader.js";
import { Refused } from "./server.js";

/** The browser holds the file until it is complete. */
const DOWNLOAD_MAX = 256 * 1024 * 1024;
const REVOKE_MS = 60_000;

/**
 * JSON messages become one line each; other records keep their bytes.
 * @param {import("./records.js").StreamRecord[]} records
 * @param {boolean} hasEnvelopes
 * @param {string} incarnation
 */
function encode(records, hasEnvelopes, incarnation) {
  const padded = (offset) => `"${String(offset).padStart(20, "0")}~${incarnation}"`;
  const line = ({ offset, next, time, json }) =>
    (hasEnvelopes ? `{"offset":${padded(offset)},"time":${JSON.stringify(time)},"value":${json},"next":${padded(next)}}\n` : `${json}\n`);
  return new Blob(records[0]?.bytes ? records.map(({ bytes }) => bytes) : [records.map(line).join("")]);
}

/**
 * Asks what to download, and downloads it.
 * @param {import("./reader.js").StreamReader} reader
 * @param {string} name
 * @param {import("./rows.js").RowList} list
 */
export function openDownload(reader, name, list) {
  const displayed = [...list.records];
  const bytes = reader.tail - reader.earliest;
  const isTooLarge = bytes > DOWNLOAD_MAX;
  const progress = element("progress", { hidden: true, "aria-label": "Download progress" });
  openDialog({
    title: "Download",
    content: [
      field("Range", element("select", { name: "range" },
        element("option", { value: "all", disabled: isTooLarge || reader.ended !== undefined }, `Entire stream (${size(bytes)})`),
        element("option", { value: "displayed" }, `Displayed rows (${displayed.length})`)),
      isTooLarge && `For streams above ${size(DOWNLOAD_MAX)}, use the command line: holdfast stream read.`),
      reader.isJson && [
        element("label", {}, element("input", { type: "checkbox", name: "envelopes" }), " Include offsets and times"),
        element("p", { class: "note" }, "The file has one JSON value per line."),
      ],
      progress,
    ],
    action: "Download",
    async submit(form, signal) {
      const toBlob = (records) => encode(records, form.has("envelopes"), reader.incarnation);
      const parts = form.get("range") === "all" ? await readAll(reader, toBlob, progress, signal) : [toBlob(displayed)];
      const extension = reader.isJson ? "ndjson" : list.kind === "text" ? "txt" : "bin";
      // This type keeps a browser from rendering the content in the console's origin.
      const href = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
      element("a", { href, download: `${name.replace(/[^\p{L}\p{N}_.-]+/gu, "-").slice(-100)}.${extension}` }).click();
      setTimeout(() => URL.revokeObjectURL(href), REVOKE_MS);
    },
  });
}

/** Reads up to the current tail. */
async function readAll(reader, toBlob, progress, signal) {
  await reader.refresh(signal);
  const parts = [];
  const { earliest, tail } = reader;
  Object.assign(progress, { hidden: false, max: Math.max(1, tail - earliest), value: 0 });
  for (let offset = earliest; offset < tail; ) {
    const page = await reader.after(offset, { kind: reader.isJson ? "json" : "text", signal, limits: SCAN_LIMITS });
    if (parts.length && page.offset > offset) throw new Refused(410, "offset_trimmed", "the stream was trimmed during the download; retry");
    parts.push(toBlob(page.records));
    offset = page.next;
    progress.value = offset - earliest;
  }
  return parts;
}
