// Finds streams by path, across buckets and within the permissions of the session.
import { pathOf } from "./page.js";
import { StreamReader } from "./reader.js";
import { read } from "./server.js";
import { scopesOf } from "./session.js";

const PAGE_LENGTH = 100;
/** The listings that one page may request. A search in many buckets continues on the next page. */
const REQUESTS_MAX = 25;
/** The longest page that a node lists. */
const LISTING_MAX = 1000;
/** A node lists only by name, so sorting needs all streams in this page. These limit its memory and its requests. */
const SORTED_STREAMS_MAX = 10_000;
const SORTED_PAGES_MAX = 40;

/**
 * @typedef {object} Search
 * @property {string} [bucket] If absent, `prefix` matches the names of buckets, and those of streams in any bucket.
 * @property {string} prefix
 *
 * @typedef {object} ListedStream
 * @property {string} bucket
 * @property {string} name
 * @property {string} type
 * @property {number} bytes Without trimmed data.
 * @property {boolean} isClosed
 * @property {string | null} [closeReason] A closed stream without one is complete.
 * @property {number} [createdAt] Unknown without the permission to list the stream.
 * @property {number} [writtenAt] The same; absent if nothing was appended.
 */

/**
 * Parses a path such as `chat/room-1`, its beginning, or the URL of a stream.
 * @param {string} text
 * @returns {Search}
 */
export function parseSearch(text) {
  let path = text.trimStart();
  const url = path.match(/^(?:https?:\/\/[^/]+)?\/v1\/stream\/([^?#]*)/);
  try {
    path = url ? decodeURIComponent(url[1]) : path.replace(/^\/+/, "");
  } catch {
    path = url[1];
  }
  const slash = path.indexOf("/");
  return slash < 0 ? { prefix: path } : { bucket: path.slice(0, slash), prefix: path.slice(slash + 1) };
}

/**
 * One page of `/cluster/buckets`.
 * @param {{prefix?: string, after?: string}} query
 * @param {AbortSignal} signal
 */
export async function listBuckets(query, signal) {
  return (await read("/cluster/buckets", { ...query, limit: PAGE_LENGTH }, { as: "json", signal })).body;
}

/**
 * The streams that match a search, in pages.
 * @param {Search} search
 * @param {boolean} isStrict Whether it is an error if the bucket does not exist.
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<{streams: ListedStream[], hasMore: boolean}>}
 */
export async function* findStreams(search, isStrict, signal, pageLength = PAGE_LENGTH) {
  let [streams, requests] = [[], 0];
  for await (const scope of scopesToList(search, signal)) {
    for (let after, hasMore = true; hasMore; requests++) {
      if (streams.length >= pageLength || requests >= REQUESTS_MAX) {
        yield { streams, hasMore: true };
        [streams, requests] = [[], 0];
      }
      try {
        const page = await listStreams(scope, { after, limit: pageLength - streams.length }, signal);
        streams.push(...page.streams);
        ({ after, hasMore } = page);
      } catch (error) {
        // A search may name anything, and a bucket with a reserved name has no listing.
        if (![400, 404, 410].includes(error.status) || (isStrict && !scope.isExact)) throw error;
        hasMore = false;
      }
    }
  }
  yield { streams, hasMore: false };
}

/**
 * As `findStreams`, with the latest append first. If too many match, only the first `limitedTo` by name are sorted.
 * @param {Search} search
 * @param {boolean} isStrict
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<{streams: ListedStream[], hasMore: boolean, limitedTo?: number}>}
 */
export async function* findByLastAppend(search, isStrict, signal) {
  const all = [];
  let [pages, limitedTo] = [0, undefined];
  for await (const { streams, hasMore } of findStreams(search, isStrict, signal, LISTING_MAX)) {
    all.push(...streams);
    if (hasMore && (all.length >= SORTED_STREAMS_MAX || ++pages >= SORTED_PAGES_MAX)) {
      limitedTo = all.length;
      break;
    }
  }
  all.sort((one, other) => (other.writtenAt ?? 0) - (one.writtenAt ?? 0));
  do {
    yield { streams: all.splice(0, PAGE_LENGTH), hasMore: all.length > 0, limitedTo };
  } while (all.length);
}

/**
 * The entry of one stream in its bucket's listing, if the session may list it.
 * @param {string} bucket
 * @param {string} name
 * @param {AbortSignal} signal
 * @returns {Promise<ListedStream | undefined>}
 */
export async function findStream(bucket, name, signal) {
  const scope = readableScopes(bucket, name).find(({ isExact, prefix }) => !isExact && prefix === name);
  if (!scope) return undefined;
  try {
    return (await listStreams(scope, { limit: 1 }, signal)).streams.find((stream) => stream.name === name);
  } catch (error) {
    if (error.status !== 400 && error.status !== 404) throw error;
    return undefined;
  }
}

/** @returns {AsyncGenerator<import("./session.js").Scope>} */
async function* scopesToList({ bucket, prefix }, signal) {
  if (bucket !== undefined) {
    yield* readableScopes(bucket, prefix);
    return;
  }
  for await (const name of occupiedBuckets(prefix, signal)) yield* readableScopes(name, "");
  if (!prefix) return;
  for await (const name of occupiedBuckets("", signal)) if (!name.startsWith(prefix)) yield* readableScopes(name, prefix);
}

async function* occupiedBuckets(prefix, signal) {
  for (let page; page?.has_more ?? true; ) {
    page = await listBuckets({ prefix, after: page?.next_cursor }, signal);
    for (const { bucket_id: name, streams } of page.buckets) if (streams) yield name;
  }
}

/** The disjoint parts of a prefix that the session may read, in the order of names. */
function readableScopes(bucket, prefix) {
  const parts = scopesOf("read").filter((scope) => (scope.bucket ?? bucket) === bucket).flatMap((scope) => {
    if (scope.prefix.startsWith(prefix)) return [{ ...scope, bucket }];
    return !scope.isExact && prefix.startsWith(scope.prefix) ? [{ bucket, prefix, isExact: false }] : [];
  });
  parts.sort((one, other) => (one.prefix === other.prefix ? one.isExact - other.isExact : one.prefix < other.prefix ? -1 : 1));
  const covers = (outer, inner) => (outer.isExact ? outer.prefix === inner.prefix : inner.prefix.startsWith(outer.prefix));
  return parts.filter((part, at) => !parts.slice(0, at).some((earlier) => covers(earlier, part)));
}

/** @returns {Promise<{streams: ListedStream[], after?: string, hasMore: boolean}>} */
async function listStreams({ bucket, prefix, isExact }, query, signal) {
  if (isExact) {
    // A permission for one stream permits no listing.
    const reader = new StreamReader(pathOf(bucket, prefix));
    await reader.refresh(signal);
    const { type, tail, earliest, isClosed, closeReason } = reader;
    return { streams: [{ bucket, name: prefix, type, bytes: tail - earliest, isClosed, closeReason }], hasMore: false };
  }
  const { body } = await read(`/${encodeURIComponent(bucket)}/streams`, { prefix, ...query }, { as: "json", signal });
  const streams = body.streams.map((stream) => ({
    bucket,
    name: stream.stream_id,
    type: stream.content_type,
    bytes: stream.tail_offset - (stream.earliest_offset ?? 0),
    isClosed: stream.status === "closed",
    closeReason: stream.close_reason,
    createdAt: stream.created_at_ms,
    writtenAt: stream.tail_offset ? stream.last_write_at_ms : undefined,
  }));
  return { streams, after: body.next_cursor, hasMore: body.has_more };
}
