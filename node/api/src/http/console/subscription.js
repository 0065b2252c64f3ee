// The page of one subscription: its configuration, backlog, wakes in flight and streams.
import {
  ago, capital, count, counted, duration, element, escapeBidi, pageOf, pause, size, table, untilVisible, update, userText,
} from "./page.js";
import { get, withQuery } from "./server.js";
import { actionButton, handleActions } from "./subscription-actions.js";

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
 * @property {string} acked_offset
 * @property {number} [interruptions]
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
 * @property {string} [start]
 * @property {string} [fork_start]
 * @property {boolean} [wake_on_close]
 * @property {string} [last_ending]
 * @property {Wake[]} wakes
 * @property {Pending[]} oldest_streams
 * @property {Pending[]} deferred_streams
 */

/** @typedef {{path: string, link_type: string, acked_offset: string}} Cursor */
/** @typedef {{has_more: boolean, next_cursor: string | null}} Paged */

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
  document.title = `${escapeBidi(id)} · Holdfast`;
  const path = `/v1/stream/__ds/subscriptions/${encodeURIComponent(id)}`;
  const content = element("div", { class: "subscription" });
  view.append(
    element("p", { class: "path" }, element("a", { href: "#/subscriptions" }, "Subscriptions"), " /"),
    handleActions(content, path), content);
  const heading = () => element("h1", {}, userText(id));
  content.append(element("div", { class: "title" }, heading()));
  /**
   * The last responses, by the parameter of this page that holds their cursor.
   * @type {{failing?: Report & Details & Paged, after?: {streams: Cursor[]} & Paged}}
   */
  const pages = {};
  /** @param {keyof typeof pages} parameter */
  function pager(parameter) {
    const first = pageOf("subscriptions", id);
    const next = pages[parameter]?.next_cursor;
    return element("p", { class: "actions" },
      query.get(parameter) && element("a", { href: first }, "First page"),
      next && element("a", { href: `${first}?${new URLSearchParams({ [parameter]: next })}` }, "Next page"));
  }
  function render() {
    const { failing: status, after: cursors } = pages;
    if (!status) return;
    const pending = new Map([...status.deferred_streams, ...status.oldest_streams].map((one) => [one.path, one]));
    const wakes = new Map(status.wakes.map((wake) => [wake.first_stream, wake]));
    const others = cursors?.streams.filter((cursor) => !pending.has(cursor.path)) ?? [];
    update(content, element("div", {},
      element("div", { class: "title" }, heading(), element("div", { class: "actions" },
        status.status === "paused" ? actionButton("resume", "Resume") : actionButton("pause", "Pause"),
        (status.deferred_streams.length > 0 || status.failed_attempts > 0) && actionButton("retry", "Retry all"))),
      element("section", { "aria-label": "Properties", class: "card" }, element("dl", { class: "tiles" }, properties(status))),
      section("Pending streams", pending.size > 0 && pendingTable([...pending.values()], wakes)),
      pager("failing"),
      section(`Wakes in flight: ${count(status.wakes.length)} of ${count(status.concurrency)}`, wakes.size > 0 && wakeTable(status.wakes)),
      cursors && [section("Other streams", others.length > 0 && cursorTable(others)), pager("after")]));
  }
  /**
   * @param {string} route
   * @param {keyof typeof pages} parameter
   * @param {number} interval
   */
  async function poll(route, parameter, interval) {
    const url = withQuery(`${path}${route}`, { after: query.get(parameter) || undefined });
    for (;;) {
      pages[parameter] = (await get(url, { as: "json", signal })).body;
      render();
      await pause(interval, signal);
      await untilVisible(signal);
    }
  }
  // Apart, so that the status is shown while the group of some stream is down.
  await Promise.all([poll("/status", "failing", REFRESH_MS), poll("", "after", CURSORS_REFRESH_MS)]);
}

/**
 * An empty section is hidden, so that the others fit on the screen.
 * @param {string} title
 * @param {unknown} content
 */
const section = (title, content) => element("section", { hidden: !content }, element("h2", {}, title), content);

/** @param {Report & Details} status */
function properties(status) {
  const rows = [
    ["Status", stateOf(status)],
    ["Last error", errorOf(status)],
    ["Last wake", status.last_ending],
    ["Backlog", backlogOf(status)],
    ["Type", status.type],
    ["Pattern", status.pattern && userText(status.pattern)],
    ["Webhook", status.webhook && userText(status.webhook.url)],
    ["Wake stream", status.wake_stream && streamLink(status.wake_stream)],
    ["Also woken by", [status.start && "existing data", status.wake_on_close && "closes"].filter(Boolean).join(", ")],
    ["Forks start", status.fork_start && "at the fork offset"],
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
  count(wake.streams),
  ago(wake.started_at_ms),
  fromNow(wake.lease_expires_at_ms),
]), true);

/**
 * @param {Pending[]} streams
 * @param {Map<string | undefined, Wake>} wakes By their first stream.
 */
function pendingTable(streams, wakes) {
  const columns = ["Stream", ["From offset", "word"], ["Pending", "number"], ["Attempts", "number"], ["State", "word"], "Last error", ["Actions", "number"]];
  return table("Pending streams", columns, streams.map((stream) => [
    streamLink(stream.path),
    element("code", {}, stream.acked_offset),
    [size(stream.pending_bytes), stream.age_ms >= 1000 && element("small", {}, `for ${duration(stream.age_ms / 1000)}`)],
    [count(stream.failed_attempts), stream.interruptions > 0 && element("small", {}, counted(stream.interruptions, "interruption"))],
    streamState(stream, wakes.get(stream.path)),
    errorOf(stream),
    element("div", { class: "actions" },
      stream.last_error !== undefined && actionButton("retry", "Retry", stream.path), actionButton("skip", "Skip", stream.path)),
  ]), true);
}

/**
 * @param {Pending} stream
 * @param {Wake | undefined} wake
 */
function streamState({ parked, next_attempt_at_ms: next }, wake) {
  if (parked) return element("span", { class: "state" }, "parked");
  if (wake) return `in wake ${wake.generation}`;
  return next ? `retrying ${fromNow(next)}` : "pending";
}

/** @param {Cursor[]} cursors */
const cursorTable = (cursors) => table("Other streams", ["Stream", ["Link", "word"], "Acknowledged offset"],
  cursors.map((cursor) => [streamLink(cursor.path), cursor.link_type, element("code", {}, cursor.acked_offset)]), true);

/** @param {string} path */
function streamLink(path) {
  const names = path.includes("/") ? path.split("/") : ["_default", path];
  return element("a", { class: "entry", href: pageOf("stream", ...names) }, userText(path));
}

/** @param {Report} report */
export const stateOf = ({ status, failed_attempts: attempts, next_attempt_at_ms: next, parked_streams: parked }) => [
  element("span", { class: ["failed", "unclaimed", "paused"].includes(status) ? "state" : "state ok" }, status),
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
