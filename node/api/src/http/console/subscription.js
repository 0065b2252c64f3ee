// The page of one subscription: its configuration, backlog, wakes in flight, failing streams and cursors.
import { ago, capital, count, counted, duration, element, pageOf, pause, size, table, untilVisible, update, userText } from "./page.js";
import { get, withQuery } from "./server.js";

/**
 * An entry of `/cluster/subscriptions`.
 * @typedef {object} Report
 * @property {string} id
 * @property {string} type
 * @property {string} status
 * @property {number} pending_streams
 * @property {number} pending_bytes
 * @property {number | null} [backlog_age_ms]
 * @property {number} parked_streams
 * @property {number} wakes_in_flight
 * @property {number} concurrency
 * @property {number} generation
 * @property {string | null} [lease_holder]
 * @property {number | null} [lease_expires_at_ms]
 * @property {number} failed_attempts
 * @property {number | null} [next_attempt_at_ms]
 * @property {string | null} [last_error]
 */

/**
 * A pending stream in a subscription's status.
 * @typedef {object} Pending
 * @property {string} path
 * @property {number} pending_bytes
 * @property {number} [age_ms]
 * @property {number} failed_attempts
 * @property {string} [last_error]
 * @property {number} [next_attempt_at_ms]
 * @property {boolean} parked
 */

/** @typedef {{generation: number, worker?: string, started_at_ms: number, lease_expires_at_ms: number, streams: number, first_stream?: string}} Wake */

/**
 * What `status` adds to a report.
 * @typedef {object} Details
 * @property {string} [pattern]
 * @property {{url: string}} [webhook]
 * @property {string} [wake_stream]
 * @property {number} lease_ttl_ms
 * @property {number} [max_streams]
 * @property {number} [max_attempts]
 * @property {number} [wake_size]
 * @property {string} [description]
 * @property {Wake[]} wakes
 * @property {Pending[]} oldest_streams
 * @property {Pending[]} deferred_streams
 */

export const REFRESH_MS = 2000;

/** Listing the cursors reads every group, so it is repeated less often. */
const CURSORS_REFRESH_MS = 10_000;

/**
 * @param {HTMLElement} view
 * @param {string} id
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 */
export async function showSubscription(view, id, query, signal) {
  document.title = `${id} · Holdfast`;
  const [state, cursors] = [element("div"), element("div")];
  view.append(
    element("p", { class: "path" }, element("a", { href: "#/subscriptions" }, "Subscriptions"), " /"),
    element("h1", {}, userText(id)), state, cursors);
  const path = `/v1/stream/__ds/subscriptions/${encodeURIComponent(id)}`;
  /**
   * @param {HTMLElement} place
   * @param {string} route
   * @param {string} parameter The parameter of this page that holds the cursor.
   * @param {number} interval
   * @param {(body: any, pager: HTMLElement) => unknown} render
   */
  async function keepShown(place, route, parameter, interval, render) {
    const after = query.get(parameter);
    /** @param {string | null} cursor */
    const pageAt = (cursor) => `${pageOf("subscriptions", id)}${cursor ? `?${new URLSearchParams({ [parameter]: cursor })}` : ""}`;
    for (;;) {
      const { body } = await get(withQuery(`${path}${route}`, { after: after || undefined }), { as: "json", signal });
      const pager = element("p", { class: "actions" },
        after && element("a", { href: pageAt(null) }, "First page"),
        body.has_more && element("a", { href: pageAt(body.next_cursor) }, "Next page"));
      update(place, element("div", {}, render(body, pager)));
      await pause(interval, signal);
      await untilVisible(signal);
    }
  }
  // Apart, so that the status is shown while the group of some stream is down.
  await Promise.all([
    keepShown(state, "/status", "failing", REFRESH_MS, statusSections),
    keepShown(cursors, "", "after", CURSORS_REFRESH_MS, cursorSection),
  ]);
}

/**
 * @param {Report & Details} status
 * @param {HTMLElement} pager
 */
function statusSections(status, pager) {
  const { wakes, deferred_streams: deferred, oldest_streams: oldest } = status;
  return [
    element("section", { "aria-label": "Properties", class: "card" }, element("dl", { class: "tiles" }, properties(status))),
    section(`Wakes in flight: ${count(wakes.length)} of ${count(status.concurrency)}`, wakes.length > 0 && wakeTable(wakes)),
    section("Parked and delayed streams", deferred.length > 0 && [
      pendingTable("Parked and delayed streams", deferred), pager,
      element("p", { class: "note" }, "Try them again with ", element("code", {}, "holdfast subscription retry"),
        ", or discard their pending data with ", element("code", {}, "holdfast subscription skip"), "."),
    ]),
    section("Oldest pending streams", oldest.length > 0 && pendingTable("Oldest pending streams", oldest)),
  ];
}

/**
 * @param {string} title
 * @param {unknown} content
 */
const section = (title, content) => element("section", {}, element("h2", {}, title), content || element("p", { class: "empty" }, "None."));

/** @param {Report & Details} status */
function properties(status) {
  const rows = [
    ["Status", stateOf(status)],
    ["Last error", errorOf(status)],
    ["Backlog", backlogOf(status)],
    ["Type", status.type],
    ["Pattern", status.pattern && userText(status.pattern)],
    ["Webhook", status.webhook && userText(status.webhook.url)],
    ["Wake stream", status.wake_stream && streamLink(status.wake_stream)],
    ["Lease", duration(status.lease_ttl_ms / 1000)],
    ["Concurrency", count(status.concurrency)],
    ["Streams per wake", status.wake_size && `at most ${count(status.wake_size)}${status.max_streams > status.wake_size ? ` of ${count(status.max_streams)}` : ""}`],
    ["Attempts before parking", status.max_attempts ? count(status.max_attempts) : "unlimited"],
    ["Description", status.description && userText(status.description)],
  ];
  return rows.filter(([, value]) => value).map(([name, value]) => element("div", {}, element("dt", {}, name), element("dd", {}, value)));
}

/** @param {Wake[]} wakes */
const wakeTable = (wakes) => table("Wakes in flight", [["Generation", "number"], "Holder", "Streams", "Started", "Lease expires"], wakes.map((wake) => [
  String(wake.generation),
  holderOf(wake.worker),
  [wake.first_stream && streamLink(wake.first_stream), wake.streams > 1 && element("small", {}, `and ${count(wake.streams - 1)} more`)],
  ago(wake.started_at_ms),
  fromNow(wake.lease_expires_at_ms),
]), true);

/**
 * @param {string} caption
 * @param {Pending[]} streams
 */
const pendingTable = (caption, streams) =>
  table(caption, ["Stream", ["Pending", "number"], "Age", ["Attempts", "number"], "Next attempt", "Last error"], streams.map((stream) => [
    streamLink(stream.path),
    size(stream.pending_bytes),
    stream.age_ms !== undefined && duration(stream.age_ms / 1000),
    count(stream.failed_attempts),
    stream.parked ? element("span", { class: "state" }, "parked") : stream.next_attempt_at_ms && fromNow(stream.next_attempt_at_ms),
    errorOf(stream),
  ]), true);

/**
 * @param {{streams: {path: string, link_type: string, acked_offset: string}[], has_more: boolean}} page
 * @param {HTMLElement} pager
 */
function cursorSection({ streams, has_more: hasMore }, pager) {
  const rows = streams.map((link) => [streamLink(link.path), link.link_type, element("code", {}, link.acked_offset)]);
  return section("Cursors", (rows.length > 0 || hasMore) && [table("Cursors", ["Stream", ["Link", "word"], "Acknowledged offset"], rows, true), pager]);
}

/** @param {string} path */
function streamLink(path) {
  const names = path.includes("/") ? path.split("/") : ["_default", path];
  return element("a", { class: "entry", href: pageOf("stream", ...names) }, userText(path));
}

/** @param {Report} report */
export const stateOf = ({ status, failed_attempts: attempts, next_attempt_at_ms: next, parked_streams: parked }) => [
  element("span", { class: ["failed", "unclaimed"].includes(status) ? "state" : "state ok" }, status),
  attempts > 0 && element("small", {}, counted(attempts, "attempt"), next && `; retrying ${fromNow(next)}`),
  parked > 0 && element("small", {}, `${counted(parked, "stream")} parked`),
];

/** @param {Report} report */
export const backlogOf = ({ pending_streams: streams, pending_bytes: bytes, backlog_age_ms: age }) =>
  streams === 0 ? "none" : [counted(streams, "stream"), element("small", {}, size(bytes), age >= 1000 && `, for ${duration(age / 1000)}`)];

/** @param {{last_error?: string | null}} failing */
export const errorOf = ({ last_error: error }) => error && element("span", { class: "entry" }, userText(capital(error)));

/** @param {string | null | undefined} worker */
export const holderOf = (worker) => element("span", { class: "entry" }, worker ? userText(worker) : "the receiver");

/** @param {number} milliseconds */
export function fromNow(milliseconds) {
  const seconds = (milliseconds - Date.now()) / 1000;
  return seconds < 1 ? "now" : `in ${duration(seconds)}`;
}
