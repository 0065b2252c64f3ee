// The lists of buckets and of the streams of a bucket, and the dialogs that create them.
import { explained, field, openDialog } from "./forms.js";
import { ago, announce, count, counted, element, pageOf, pathOf, remember, size, table, userText } from "./page.js";
import { get, send } from "./server.js";

const PAGE_LENGTH = 100;
const TYPE_PAUSE_MS = 200;

/** The names that the page at `path` lists: searched by their beginning, and read page by page. `select` takes the rows of a response. */
async function showList(view, { path, query, signal, caption, columns, select, row, empty }) {
  const search = element("input", {
    type: "search", value: query.get("prefix") ?? "", spellcheck: "false", autocomplete: "off", autocapitalize: "none",
    oninput: () => { clearTimeout(typing); typing = setTimeout(begin, TYPE_PAUSE_MS); },
  });
  const place = element("div");
  const more = element("button", { type: "button", onclick: () => next() }, "Show more");
  view.append(element("search", {}, field("Filter by prefix", search)), place, more);

  let typing, rows, cursor, reading;
  signal.addEventListener("abort", () => { clearTimeout(typing); reading.abort(signal.reason); });

  async function begin() {
    reading?.abort(new DOMException("another search began", "AbortError"));
    reading = new AbortController();
    [rows, cursor, more.hidden] = [[], undefined, true];
    remember({ prefix: search.value });
    await next();
  }

  async function next() {
    const { signal } = reading;
    const parameters = new URLSearchParams({ limit: PAGE_LENGTH, prefix: search.value });
    if (cursor) parameters.set("after", cursor);
    const before = rows.length;
    more.disabled = true;
    try {
      const { body } = await get(`${path}?${parameters}`, { as: "json", signal });
      signal.throwIfAborted();
      rows.push(...select(body));
      cursor = body.next_cursor;
      more.hidden = !body.has_more;
      const nothing = search.value ? "No names match this prefix. Prefixes are case-sensitive." : empty;
      place.replaceChildren(rows.length ? table(caption, columns, rows.map(row)) : element("p", { class: "empty" }, nothing));
      announce(`${counted(rows.length, "name")}${body.has_more ? "; more available" : ""}`);
      // Who uses the keyboard goes on in the new rows.
      if (before) place.querySelectorAll("tbody a")[before]?.focus();
    } catch (error) {
      if (signal.aborted) return;
      more.hidden = true;
      place.replaceChildren(explained(error));
      if (error.status === 403) place.append(element("p", {}, "If your token is restricted to a prefix, enter the prefix above."));
    } finally {
      more.disabled = false;
    }
  }

  await begin();
}

/** All buckets. */
export async function showBuckets(view, names, query, signal) {
  document.title = "Streams · Holdfast";
  view.append(
    element("div", { class: "title" },
      element("h1", {}, "Streams"),
      element("div", { class: "actions" },
        element("button", { type: "button", onclick: createBucket }, "New bucket"),
        element("button", { type: "button", class: "main", onclick: () => createStream() }, "New stream"))));
  await showList(view, {
    path: "/cluster/buckets", query, signal,
    caption: "Buckets",
    columns: ["Bucket", ["Streams", "number"]],
    select: (body) => body.buckets,
    row: ({ bucket_id: name, streams }) => [element("a", { class: "entry", href: pageOf("bucket", name) }, userText(name)), count(streams)],
    empty: "No streams yet. Create one with New stream, or with PUT /v1/stream/{name}.",
  });
}

/** The streams of a bucket. */
export async function showBucket(view, [bucket], query, signal) {
  document.title = `${bucket} · Holdfast`;
  view.append(
    element("p", { class: "path" }, element("a", { href: "#/" }, "Streams"), " /"),
    element("div", { class: "title" },
      element("h1", {}, userText(bucket)),
      element("div", { class: "actions" },
        element("button", { type: "button", onclick: () => deleteBucket(bucket) }, "Delete bucket"),
        element("button", { type: "button", class: "main", onclick: () => createStream(bucket) }, "New stream"))));
  await showList(view, {
    path: `/${encodeURIComponent(bucket)}/streams`, query, signal,
    caption: "Streams",
    columns: ["Stream", ["Type", "minor"], ["Size", "number"], ["Last append", "time"]],
    select: (body) => body.streams,
    row: (stream) => [
      [element("a", { class: "entry", href: pageOf("stream", bucket, stream.stream_id) }, userText(stream.stream_id)),
        stream.status === "closed" && element("span", { class: "tag" }, "closed")],
      stream.content_type, size(stream.tail_offset), ago(stream.last_write_at_ms),
    ],
    empty: "This bucket has no streams yet.",
  });
}

function createBucket() {
  openDialog({
    title: "New bucket",
    content: field("Name", element("input", {
      name: "name", required: true, pattern: "[a-z0-9_\\-]{4,64}", autocomplete: "off", autocapitalize: "none", spellcheck: "false",
    }), "4 to 64 characters: lowercase letters, digits, _ and -"),
    action: "Create bucket",
    async submit(form) {
      await send("PUT", `/${form.get("name")}`);
      location.hash = pageOf("bucket", form.get("name"));
    },
  });
}

function deleteBucket(bucket) {
  openDialog({
    title: "Delete this bucket?",
    content: element("p", {}, "The bucket must be empty: ", userText(bucket)),
    action: "Delete bucket",
    isDangerous: true,
    async submit() {
      await send("DELETE", `/${encodeURIComponent(bucket)}`);
      announce("Bucket deleted.");
      location.hash = "#/";
    },
  });
}

function createStream(bucket) {
  const other = element("input", { name: "other", autocomplete: "off", spellcheck: "false", placeholder: "image/png" });
  const otherField = field("Media type", other);
  otherField.hidden = true;
  const type = element("select", {
    name: "type",
    onchange: () => { otherField.hidden = type.value !== ""; other.required = type.value === ""; },
  },
    element("option", { value: "text/plain" }, "Text"),
    element("option", { value: "application/json" }, "JSON messages"),
    element("option", { value: "application/octet-stream" }, "Bytes"),
    element("option", { value: "" }, "Other"));
  openDialog({
    title: "New stream",
    content: [
      field("Bucket", element("input", {
        name: "bucket", value: bucket ?? "_default", readonly: bucket !== undefined, required: true, pattern: "[^\\/]+",
        autocomplete: "off", autocapitalize: "none", spellcheck: "false",
      }), bucket === undefined && "The bucket is created if it does not exist."),
      field("Name", element("input", { name: "name", required: true, autocomplete: "off", autocapitalize: "none", spellcheck: "false" })),
      field("Content type", type),
      otherField,
    ],
    action: "Create stream",
    async submit(form) {
      const [bucket, name] = [form.get("bucket"), form.get("name")];
      const { status } = await send("PUT", pathOf(bucket, name), { headers: { "content-type": form.get("type") || form.get("other") } });
      announce(status === 201 ? "Stream created." : "The stream already exists.");
      location.hash = pageOf("stream", bucket, name);
    },
  });
}
