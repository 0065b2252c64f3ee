// The subscriptions of the cluster, with their backlog, lease holder and last error.
import { capital, count, counted, duration, element, pause, table, untilVisible, update, userText } from "./page.js";
import { get } from "./server.js";

/**
 * An entry of `/cluster/subscriptions`.
 * @typedef {object} Subscription
 * @property {string} id
 * @property {string} type
 * @property {string} status
 * @property {number} pending_streams
 * @property {number} generation
 * @property {string | null} lease_holder
 * @property {number | null} lease_expires_at_ms
 * @property {number} failed_attempts
 * @property {number | null} next_attempt_at_ms
 * @property {string | null} last_error
 */

const PAGE_LENGTH = 100;
const REFRESH_MS = 2000;

/**
 * One page of subscriptions, refreshed while it is visible.
 * @param {HTMLElement} view
 * @param {string[]} names
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 */
export async function showSubscriptions(view, names, query, signal) {
  document.title = "Subscriptions · Holdfast";
  const content = element("div");
  view.append(element("h1", {}, "Subscriptions"), content);
  const after = query.get("after");
  const path = `/cluster/subscriptions?${new URLSearchParams({ limit: PAGE_LENGTH, ...(after && { after }) })}`;
  for (;;) {
    const { body: page } = await get(path, { as: "json", signal });
    update(content, element("div", {},
      page.subscriptions.length ? subscriptionTable(page.subscriptions) : nothingFound(after),
      element("p", { class: "actions" },
        after && element("a", { href: "#/subscriptions" }, "First page"),
        page.has_more && element("a", { href: `#/subscriptions?${new URLSearchParams({ after: page.next_cursor })}` }, "Next page"))));
    await pause(REFRESH_MS, signal);
    await untilVisible(signal);
  }
}

/** @param {Subscription[]} subscriptions */
function subscriptionTable(subscriptions) {
  const rows = subscriptions.map((subscription) => [
    element("span", { class: "entry" }, userText(subscription.id)),
    subscription.type,
    [element("span", { class: subscription.status === "failed" ? "state" : "state ok" }, subscription.status), retries(subscription)],
    subscription.pending_streams ? counted(subscription.pending_streams, "stream") : "none",
    count(subscription.generation),
    lease(subscription),
    subscription.last_error && element("span", { class: "entry" }, userText(capital(subscription.last_error))),
  ]);
  const columns = [
    "Subscription", ["Type", "word"], "Status", ["Backlog", "number"], ["Generation", "number"], "Lease holder", "Last error",
  ];
  return table("Subscriptions", columns, rows, true);
}

/** @param {Subscription} subscription */
const retries = ({ failed_attempts: attempts, next_attempt_at_ms: next }) =>
  attempts > 0 && element("small", {}, counted(attempts, "attempt"), next !== null && `; retrying ${fromNow(next)}`);

/** @param {Subscription} subscription */
function lease({ type, pending_streams: backlog, lease_holder: holder, lease_expires_at_ms: expiry }) {
  if (expiry === null) return type === "pull-wake" && backlog > 0 && element("span", { class: "note" }, "waiting for a worker");
  return [
    element("span", { class: "entry" }, holder === null ? "the receiver" : userText(holder)),
    element("small", {}, `expires ${fromNow(expiry)}`),
  ];
}

/** @param {number} milliseconds */
function fromNow(milliseconds) {
  const seconds = (milliseconds - Date.now()) / 1000;
  return seconds < 1 ? "now" : `in ${duration(seconds)}`;
}

/** @param {string | null} after */
function nothingFound(after) {
  if (after) return element("p", { class: "empty" }, "No further subscriptions.");
  return element("div", { class: "card blank" },
    element("h2", {}, "No subscriptions yet"),
    element("p", {}, "A subscription wakes a worker or calls a webhook when its streams have new data. Create one with ",
      element("code", {}, "holdfast subscription create"), "."));
}
