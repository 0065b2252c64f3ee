// The page of one stream: its content, its properties, and its actions.
import { appendForm } from "./append.js";
import { ContentView } from "./content.js";
import { findStream } from "./finder.js";
import { curlCommand, destructiveButton } from "./forms.js";
import {
  ago, announce, button, count, duration, element, escapeBidi, exactTime, fill, pageOf, pathOf, pause, remember, size,
  untilVisible, update, userText,
} from "./page.js";
import { StreamReader } from "./reader.js";
import { may } from "./session.js";

/** How often the metadata is read. That detects a trim or a deletion while no live read is in flight. */
const POLL_MS = 3000;

/** The stream that the URL names. */
export async function showStream(view, [bucket, ...segments], query, signal) {
  const name = segments.join("/");
  if (!bucket || !name) throw new URIError("the address of a stream has a bucket and a name");
  document.title = `${escapeBidi(name)} · Holdfast`;
  view.append(
    element("p", { class: "path" },
      element("a", { href: "#/" }, "Streams"), " / ", element("a", { href: pageOf("bucket", bucket) }, userText(bucket)), " /"),
    element("h1", {}, userText(name)));

  const reader = new StreamReader(pathOf(bucket, name));
  await reader.refresh(signal).catch(async (error) => {
    // The response to a HEAD has no message.
    if (error.status && !error.code) await reader.after(0, { kind: "hex", signal });
    throw error;
  });
  const mayAppend = may("append", bucket, name);
  const whenEmpty = () => element("div", { class: "blank" },
    element("p", {}, "The stream is empty."),
    mayAppend && !reader.isClosed && curlCommand("POST", reader.path, reader.type, reader.isJson));
  const content = new ContentView(reader, { name: `${bucket}/${name}`, page: pageOf("stream", bucket, name), whenEmpty, signal });
  const ending = element("div", { role: "alert" });
  const append = mayAppend ? appendForm(reader) : undefined;
  const closed = element("p", { class: "note" }, "This stream is closed and accepts no more appends.");
  const properties = element("dl");
  const close = mayAppend ? closeButton(reader, signal) : undefined;
  const remove = may("delete", bucket, name) ? deleteButton(reader, bucket, name) : undefined;
  const actions = element("div", { class: "actions destructive" }, element("h2", {}, "Irreversible actions"), close, remove);
  view.append(ending, element("div", { class: "columns" },
    element("section", { "aria-label": "Content" }, content.element, append, closed),
    element("section", { "aria-label": "Properties", class: "card" }, properties, actions)));

  let listed, ended;
  const showState = () => {
    update(properties, element("dl", {}, propertyRows(reader, listed)));
    const isWritable = !reader.isClosed && !reader.ended;
    for (const control of [append, close]) if (control) control.hidden = !isWritable;
    closed.hidden = !reader.isClosed;
    actions.hidden = reader.ended !== undefined || !(remove || (close && isWritable));
    if (reader.ended !== ended) fill(ending, endNotice((ended = reader.ended)));
  };
  reader.addEventListener("change", showState);
  showState();
  content.open(query);

  for (let listedState; reader.ended !== "recreated"; ) {
    const state = `${reader.tail} ${reader.isClosed}`;
    if (!reader.ended && state !== listedState) {
      [listed, listedState] = [await findStream(bucket, name, signal), state];
      showState();
    }
    await pause(POLL_MS, signal);
    await untilVisible(signal);
    await reader.refresh(signal).catch((error) => { if (!reader.ended) throw error; });
  }
}

/** @param {"deleted" | "recreated" | undefined} ended */
function endNotice(ended) {
  const reopen = () => {
    remember({});
    window.dispatchEvent(new HashChangeEvent("hashchange"));
  };
  const what = {
    deleted: "This stream has been deleted or has expired.",
    recreated: "This stream has been deleted and recreated, or restored from a backup.",
  }[ended];
  return what && element("p", { class: "notice" },
    `${what} The data below is older.`,
    ended === "recreated" && button("Open the new stream", reopen));
}

/**
 * @param {StreamReader} reader
 * @param {import("./finder.js").ListedStream} [listed]
 */
function propertyRows({ path, type, earliest, tail, isClosed, closeReason, ended, incarnation, policy }, listed) {
  const { ttl, expires, keptSeconds, keptBytes, snapshot } = policy;
  const kept = [keptSeconds && duration(keptSeconds), keptBytes && size(keptBytes)].filter(Boolean);
  const when = (milliseconds) => [ago(milliseconds), element("small", {}, exactTime(milliseconds))];
  const rows = {
    State: ended ? "deleted" : isClosed ? "closed" : "open",
    "Close reason": closeReason,
    Type: type,
    Size: size(tail - earliest),
    Offsets: `${count(earliest)} to ${count(tail)}`,
    "Last append": listed?.writtenAt && when(listed.writtenAt),
    Created: listed && when(listed.createdAt),
    Expires: ttl !== undefined ? `${duration(ttl)} after the last read or write` : expires && element("time", { class: "exact" }, expires),
    Retention: kept.length > 0 && `last ${kept.join(", at most ")}`,
    Snapshot: snapshot !== undefined && `at offset ${count(snapshot)}`,
    Incarnation: element("code", {}, incarnation),
    Path: element("code", {}, path),
  };
  const shown = Object.entries(rows).filter(([, value]) => value);
  return shown.map(([name, value]) => element("div", {}, element("dt", {}, name), element("dd", {}, value)));
}

function closeButton(reader, signal) {
  return destructiveButton("Close stream", () => ({
    title: "Close this stream?",
    content: element("p", {}, "The stream remains readable, but accepts no more appends. This cannot be undone."),
    async submit() {
      await reader.write("POST", { headers: { "stream-closed": "true" } });
      await reader.refresh(signal);
    },
  }));
}

function deleteButton(reader, bucket, name) {
  return destructiveButton("Delete stream", () => ({
    title: "Delete this stream?",
    content: element("p", {}, "This deletes ", element("strong", {}, userText(`${bucket}/${name}`)),
      ` and its ${size(reader.tail - reader.earliest)} of data. This cannot be undone.`),
    async submit() {
      await reader.write("DELETE");
      announce("Stream deleted.");
      location.hash = pageOf("bucket", bucket);
    },
  }));
}
