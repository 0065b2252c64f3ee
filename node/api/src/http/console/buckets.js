// The lists of streams and buckets, and the dialogs that create them.
import { findByLastAppend, findStreams, listBuckets, parseSearch } from "./finder.js";
import { curlCommand, destructiveButton, explained, field, LITERAL, openDialog, signInLink } from "./forms.js";
import {
  ago, announce, button, count, counted, element, escapeBidi, fill, pageOf, pathOf, pause, remember, size, table,
  untilVisible, userText,
} from "./page.js";
import { send } from "./server.js";
import { may, mayAnywhere, scopesOf } from "./session.js";

const TYPE_PAUSE_MS = 200;
/** How often an empty list is read again, so that the first stream appears without a reload. */
const EMPTY_POLL_MS = 3000;
/** The value of `sort` in the address of a list. Without it, the streams are sorted by name. */
const BY_LAST_APPEND = "last-append";

/** The first page: the streams of all buckets. */
export async function showStreams(view, names, query, signal) {
  document.title = "Streams · Holdfast";
  view.append(
    element("div", { class: "title" },
      element("h1", {}, "Streams"),
      element("div", { class: "actions" },
        scopesOf("create").some((scope) => !scope.prefix) && button("New bucket", createBucket),
        mayAnywhere("create") && button("New stream", () => createStream(), { class: "main" }))));
  if (!mayAnywhere("read")) {
    view.append(element("p", { class: "empty" }, "You have no permission to read streams. ", signInLink("Sign in with another token.")));
    return;
  }
  const side = element("section", { class: "card", "aria-label": "Buckets" });
  await showList(view, { query, signal, side });
}

/** The streams of one bucket. */
export async function showBucket(view, [bucket], query, signal) {
  if (!bucket) throw new URIError("the address of a bucket has a name");
  document.title = `${escapeBidi(bucket)} · Holdfast`;
  view.append(
    element("p", { class: "path" }, element("a", { href: "#/" }, "Streams"), " /"),
    element("div", { class: "title" },
      element("h1", {}, userText(bucket)),
      element("div", { class: "actions" },
        may("delete", bucket) && deleteBucketButton(bucket),
        mayAnywhere("create", bucket) && button("New stream", () => createStream(bucket), { class: "main" }))));
  await showList(view, { bucket, query, signal });
}

/**
 * A search field, and the streams that match it, page by page.
 * @param {HTMLElement} view
 * @param {{bucket?: string, query: URLSearchParams, signal: AbortSignal, side?: HTMLElement}} options `side` gets the matching buckets.
 */
async function showList(view, { bucket, query, signal, side }) {
  const input = element("input", {
    type: "search", value: query.get("prefix") ?? "", placeholder: bucket === undefined && "chat/room-1", ...LITERAL,
    oninput: () => begin(TYPE_PAUSE_MS),
  });
  const place = element("div");
  const list = element("div", {}, place);
  view.append(
    element("search", {}, field(bucket === undefined ? "Find streams by path" : "Filter by prefix", input)),
    side ? element("div", { class: "columns" }, list, side) : list);

  let current;
  let isByLastAppend = query.get("sort") === BY_LAST_APPEND;
  async function sort(byLastAppend) {
    isByLastAppend = byLastAppend;
    await begin(0);
    // The heading that had the focus was replaced.
    if (document.activeElement === document.body) place.querySelector("[aria-sort] button")?.focus();
  }
  async function begin(delay) {
    current?.abort();
    current = new AbortController();
    const searching = AbortSignal.any([signal, current.signal]);
    const text = input.value;
    const search = bucket === undefined ? parseSearch(text) : { bucket, prefix: text };
    await guarded(place, searching, async () => {
      await pause(delay, searching);
      remember({ prefix: text, sort: isByLastAppend ? BY_LAST_APPEND : undefined });
      for (;;) {
        const streams = [];
        const pages = (isByLastAppend ? findByLastAppend : findStreams)(search, bucket !== undefined, searching);
        const showMore = async () => {
          const shown = streams.length;
          const { value: page } = await pages.next();
          streams.push(...page.streams);
          const more = page.hasMore && moreButton(place, searching, showMore);
          const isLimited = page.limitedTo !== undefined;
          fill(place,
            isLimited && element("p", { class: "notice" },
              `Only the first ${counted(page.limitedTo, "stream")} by name are sorted. Enter a longer prefix to narrow the list.`),
            streams.length ? streamTable(streams, bucket, isByLastAppend, sort) : nothingFound(text, bucket, page.hasMore || isLimited),
            more);
          // Keyboard users continue in the new rows.
          if (shown) place.querySelectorAll("tbody a")[shown]?.focus();
          if (text || streams.length) announce(`${counted(streams.length, "stream")}${page.hasMore ? "; more available" : ""}`);
          return page.hasMore || isLimited;
        };
        const [hasMore] = await Promise.all([showMore(), side && showBuckets(side, search, searching)]);
        if (streams.length || hasMore || text) return;
        await untilAnyStream(search, searching);
      }
    });
  }
  await begin(0);
}

async function untilAnyStream(search, signal) {
  for (;;) {
    await pause(EMPTY_POLL_MS, signal);
    await untilVisible(signal);
    const { value: page } = await findStreams(search, false, signal).next();
    if (page.streams.length) return;
  }
}

/** Runs an action, and shows its error in `place`. */
async function guarded(place, signal, action) {
  try {
    await action();
  } catch (error) {
    if (!signal.aborted) place.replaceChildren(explained(error));
  }
}

function moreButton(place, signal, action) {
  return button("Show more", ({ target }) => {
    target.disabled = true;
    guarded(place, signal, action);
  });
}

/**
 * @param {import("./finder.js").ListedStream[]} streams
 * @param {string | undefined} bucket
 * @param {boolean} isByLastAppend
 * @param {(byLastAppend: boolean) => void} sort
 */
function streamTable(streams, bucket, isByLastAppend, sort) {
  const rows = streams.map((stream) => [
    [element("a", { class: "entry", href: pageOf("stream", stream.bucket, stream.name) },
      bucket === undefined && [userText(stream.bucket), "/"], userText(stream.name)),
    stream.isClosed && element("span", { class: "tag", "data-reason": stream.closeReason }, stream.closeReason ?? "complete")],
    stream.type,
    size(stream.bytes),
    stream.writtenAt !== undefined ? ago(stream.writtenAt) : "–",
  ]);
  return table("Streams", [
    ["Stream", undefined, { order: !isByLastAppend && "ascending", select: () => sort(false) }],
    ["Type", "minor"],
    ["Size", "number"],
    ["Last append", "time", { order: isByLastAppend && "descending", select: () => sort(true) }],
  ], rows);
}

function nothingFound(text, bucket, hasMore) {
  if (hasMore) return element("p", { class: "empty" }, "No streams found in the buckets searched so far.");
  if (text) return element("p", { class: "empty" }, "No streams match this prefix. Prefixes are case-sensitive.");
  const example = mayAnywhere("create", bucket) && creatableScope(bucket);
  return element("div", { class: "card blank" },
    element("h2", {}, bucket === undefined ? "No streams yet" : "This bucket has no streams yet"),
    example
      ? [element("p", {}, "Create a stream with its first message:"),
        curlCommand("PUT", pathOf(example.bucket, example.isExact ? example.prefix : `${example.prefix}hello`))]
      : element("p", {}, "Streams that you may read appear here when they are created."));
}

/** Where the session may create streams: in `bucket`, or else preferably in the default bucket. */
function creatableScope(bucket) {
  const preferred = bucket ?? "_default";
  if (may("create", preferred)) return { bucket: preferred, prefix: "" };
  return scopesOf("create").find((scope) => bucket === undefined || scope.bucket === bucket);
}

/** Lists the buckets whose names start like the searched path. */
async function showBuckets(side, search, signal) {
  const items = [];
  const showMore = async (after) => {
    const page = await listBuckets({ prefix: search.bucket ?? search.prefix, after }, signal);
    items.push(...page.buckets.map(({ bucket_id: name, streams }) => element("li", {},
      element("a", { class: "entry", href: pageOf("bucket", name) }, userText(name)),
      element("span", { class: "note", title: counted(streams, "stream") }, count(streams)))));
    fill(side,
      element("h2", {}, "Buckets"),
      items.length ? element("ul", { class: "buckets" }, items) : element("p", { class: "note" }, "None found."),
      page.has_more && moreButton(side, signal, () => showMore(page.next_cursor)));
  };
  await showMore();
}

function createBucket() {
  openDialog({
    title: "New bucket",
    content: field("Name", element("input", {
      name: "name", required: true, pattern: "[a-z0-9_\\-]{4,64}", ...LITERAL,
    }), "4 to 64 characters: lowercase letters, digits, _ and -"),
    action: "Create bucket",
    async submit(form) {
      await send("PUT", `/${form.get("name")}?resource=bucket`);
      location.hash = pageOf("bucket", form.get("name"));
    },
  });
}

function deleteBucketButton(bucket) {
  return destructiveButton("Delete bucket", () => ({
    title: "Delete this bucket?",
    content: element("p", {}, "This deletes the bucket ", element("strong", {}, userText(bucket)), " and its policy. It must be empty."),
    async submit() {
      await send("DELETE", `/${encodeURIComponent(bucket)}?resource=bucket`);
      announce("Bucket deleted.");
      location.hash = "#/";
    },
  }));
}

function createStream(bucket) {
  const example = creatableScope(bucket);
  const other = element("input", { name: "other", ...LITERAL, placeholder: "image/png" });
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
        name: "bucket", value: example.bucket, readonly: bucket !== undefined, required: true, pattern: "[^\\/]+", ...LITERAL,
      }), bucket === undefined && "The bucket is created if it does not exist."),
      field("Name", element("input", { name: "name", value: example.prefix, required: true, ...LITERAL })),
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
