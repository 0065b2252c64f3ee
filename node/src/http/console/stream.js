// One stream: its content, its properties, and what can be done with it.
import { ContentView } from "./content.js";
import { isJson } from "./formats.js";
import { explained, field, openDialog } from "./forms.js";
import { announce, count, duration, element, pageOf, pathOf, size, update, userText } from "./page.js";
import { StreamReader } from "./reader.js";
import { send } from "./server.js";

/** The stream that the address names. */
export async function showStream(view, [bucket, name], query, signal) {
  if (!bucket || !name) throw new URIError("the address of a stream has a bucket and a name");
  document.title = `${name} · Holdfast`;
  view.append(
    element("p", { class: "path" },
      element("a", { href: "#/" }, "Streams"), " / ", element("a", { href: pageOf("bucket", bucket) }, userText(bucket)), " /"),
    element("h1", {}, userText(name)));

  const reader = new StreamReader(pathOf(bucket, name));
  const properties = element("dl");
  const append = element("div");
  const close = element("button", { type: "button", onclick: () => closeStream(reader.path, readProperties) }, "Close stream");
  const readProperties = async () => showProperties(await reader.readProperties(signal));
  let shown;
  const showProperties = (found) => {
    shown = found;
    update(properties, element("dl", {}, propertyRows(reader.path, found)));
    close.hidden = found.isClosed;
    if (found.isClosed) append.replaceChildren(element("p", { class: "note" }, "This stream is closed and accepts no more appends."));
  };
  await readProperties();
  if (!shown.isClosed) append.append(appendForm(reader));
  const content = new ContentView(reader, signal, ({ isClosed }) =>
    showProperties({ ...shown, tail: reader.tail, isClosed: shown.isClosed || isClosed }));
  view.append(element("div", { class: "columns" },
    element("section", { "aria-label": "Content" }, content.element, append),
    element("section", { "aria-label": "Properties", class: "card" }, properties,
      element("div", { class: "actions" },
        close,
        element("button", { type: "button", onclick: () => deleteStream(reader.path, bucket, name) }, "Delete stream")))));
  const from = Number.parseInt(query.get("from"), 10);
  await content.show(from >= 0 ? from : undefined);
}

function propertyRows(path, { type, tail, isClosed, ttl, expires, keptSeconds, keptBytes, snapshot }) {
  const kept = [keptSeconds && duration(keptSeconds), keptBytes && size(keptBytes)].filter(Boolean);
  const rows = {
    State: isClosed ? "closed" : "open",
    Type: type,
    Size: tail < 1024 ? size(tail) : `${size(tail)} (${count(tail)} bytes)`,
    Expires: ttl !== undefined ? `${duration(ttl)} after the last read or write` : expires && new Date(expires).toLocaleString(),
    Retention: kept.length > 0 && `last ${kept.join(", at most ")}`,
    Snapshot: snapshot !== undefined && `at offset ${count(snapshot)}`,
    Path: element("code", {}, path),
  };
  const shown = Object.entries(rows).filter(([, value]) => value);
  return shown.map(([name, value]) => element("div", {}, element("dt", {}, name), element("dd", {}, value)));
}

function appendForm(reader) {
  const takesJson = isJson(reader.type);
  const text = element("textarea", {
    rows: 3, spellcheck: "false", oninput: () => problem.replaceChildren(),
    onkeydown: (event) => { if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) form.requestSubmit(); },
  });
  const endsLine = element("input", { type: "checkbox", checked: true });
  const problem = element("div", { role: "alert" });
  const button = element("button", { class: "main" }, "Append");
  const form = element("form", {
    class: "append",
    onsubmit: async (event) => {
      event.preventDefault();
      problem.replaceChildren();
      button.disabled = true;
      try {
        const body = takesJson ? checkedJson(text.value) : text.value + (endsLine.checked ? "\n" : "");
        await send("POST", reader.path, { headers: { "content-type": reader.type }, body });
        text.value = "";
        problem.replaceChildren(element("p", { class: "note" }, "Appended."));
      } catch (error) {
        problem.replaceChildren(error instanceof SyntaxError ? element("p", { class: "problem" }, error.message) : explained(error));
      } finally {
        button.disabled = false;
      }
    },
  },
    field(takesJson ? "Append JSON" : "Append text", text, takesJson && "Each element of an array is appended as a separate message."),
    problem,
    element("div", { class: "actions" },
      !takesJson && element("label", {}, endsLine, " Add a trailing newline"),
      button));
  return form;
}

/** A text that is JSON. The browser says where it is not. */
function checkedJson(text) {
  if (!text.trim()) throw new SyntaxError("Enter a JSON value to append.");
  try {
    JSON.parse(text);
  } catch (error) {
    throw new SyntaxError(`Invalid JSON: ${error.message}.`);
  }
  return text;
}

function closeStream(path, closed) {
  openDialog({
    title: "Close this stream?",
    content: element("p", {}, "The stream remains readable, but accepts no more appends. This cannot be undone."),
    action: "Close stream",
    isDangerous: true,
    async submit() {
      await send("POST", path, { headers: { "stream-closed": "true" } });
      await closed();
    },
  });
}

function deleteStream(path, bucket, name) {
  openDialog({
    title: "Delete this stream?",
    content: element("p", {}, "This permanently deletes the stream and its data: ", userText(name)),
    action: "Delete stream",
    isDangerous: true,
    async submit() {
      await send("DELETE", path);
      announce("Stream deleted.");
      location.hash = pageOf("bucket", bucket);
    },
  });
}
