// The subscriptions of the cluster, with their backlog, lease holder and last error.
import { count, counted, element, pageOf, pause, table, untilVisible, update, userText } from "./page.js";
import { get, withQuery } from "./server.js";
import { backlogOf, errorOf, fromNow, holderOf, REFRESH_MS, showSubscription, stateOf } from "./subscription.js";

/** @typedef {import("./subscription.js").Report} Report */

const PAGE_LENGTH = 100;

/**
 * One page of subscriptions, refreshed while it is visible; or the subscription that the URL names.
 * @param {HTMLElement} view
 * @param {string[]} names
 * @param {URLSearchParams} query
 * @param {AbortSignal} signal
 */
export async function showSubscriptions(view, names, query, signal) {
  if (names[0]) return showSubscription(view, names[0], query, signal);
  document.title = "Subscriptions · Holdfast";
  const content = element("div");
  view.append(element("h1", {}, "Subscriptions"), content);
  const after = query.get("after");
  const path = withQuery("/cluster/subscriptions", { limit: PAGE_LENGTH, after: after || undefined });
  for (;;) {
    const { body: page } = await get(path, { as: "json", signal });
    update(content, element("div", {},
      page.unavailable_groups && incomplete(page.unavailable_groups),
      page.subscriptions.length ? subscriptionTable(page.subscriptions) : nothingFound(after),
      element("p", { class: "actions" },
        after && element("a", { href: "#/subscriptions" }, "First page"),
        page.has_more && element("a", { href: `#/subscriptions?${new URLSearchParams({ after: page.next_cursor })}` }, "Next page"))));
    await pause(REFRESH_MS, signal);
    await untilVisible(signal);
  }
}

/** @param {number[]} groups */
const incomplete = (groups) => element("p", { class: "problem" },
  `${counted(groups.length, "group")} without a leader (${groups.join(", ")}): some subscriptions may be missing or out of date.`);

/** @param {Report[]} subscriptions */
function subscriptionTable(subscriptions) {
  const rows = subscriptions.map((subscription) => [
    element("a", { class: "entry", href: pageOf("subscriptions", subscription.id) }, userText(subscription.id)),
    subscription.type,
    stateOf(subscription),
    backlogOf(subscription),
    count(subscription.generation),
    lease(subscription),
    errorOf(subscription),
  ]);
  const columns = [
    "Subscription", ["Type", "word"], "Status", ["Backlog", "number"], ["Generation", "number"], "Lease holder", "Last error",
  ];
  return table("Subscriptions", columns, rows, true);
}

/** @param {Report} subscription */
function lease({ type, status, pending_streams: backlog, wakes_in_flight: wakes, lease_holder: holder, lease_expires_at_ms: expiry }) {
  if (!expiry) return type === "pull-wake" && backlog > 0 && !["failed", "paused"].includes(status) && element("span", { class: "note" }, "waiting for a worker");
  return [holderOf(holder), element("small", {}, wakes > 1 ? `and ${count(wakes - 1)} more` : `expires ${fromNow(expiry)}`)];
}

/** @param {string | null} after */
function nothingFound(after) {
  if (after) return element("p", { class: "empty" }, "No further subscriptions.");
  return element("div", { class: "card blank" },
    element("h2", {}, "No subscriptions yet"),
    element("p", {}, "A subscription wakes a worker or calls a webhook when its streams have new data. Create one with ",
      element("code", {}, "holdfast subscription create"), "."));
}
