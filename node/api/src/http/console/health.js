// Polls the health of the cluster, and shows it above every page unless it is healthy.
import { capital, counted, element, escapeBidi, nextEvent, pause, untilVisible, update } from "./page.js";
import { activityOf, problemsOf } from "./problems.js";
import { get, readLocally, send } from "./server.js";
import { may, sessionEvents } from "./session.js";

const POLL_MS = 5000;
const WRITES_UNAVAILABLE = "writes are unavailable";
const OUTAGE_TITLES = { partial: "Partial outage", isolated: "Node isolated" };

/**
 * @typedef {object} Health
 * @property {"healthy" | "rebalancing" | "degraded" | "unavailable" | "unknown"} level
 * @property {string} title
 * @property {string[]} problems The most severe first.
 * @property {string} [activity] The planned changes that are in progress.
 * @property {boolean} isCutOff Whether this node cannot serve linearizable reads.
 * @property {object} [cluster] The body of `/cluster/nodes`, which needs the `metrics` permission.
 */

/** @type {Health} */
const UNKNOWN = { level: "unknown", title: "Health unknown", problems: [], isCutOff: false };

const updates = new EventTarget();
/** @type {Health | undefined} */
let current;
let polling = new AbortController();

// What a poll may learn depends on the permissions.
sessionEvents.addEventListener("change", () => {
  current = undefined;
  polling.abort();
});

/**
 * The current health, and each later one.
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<Health>}
 */
export async function* healthUpdates(signal) {
  for (let seen; ; ) {
    while (!current || current === seen) await nextEvent(updates, "health", signal);
    yield (seen = current);
  }
}

/**
 * Polls for as long as the page is open.
 * @param {HTMLElement} banner
 */
export async function watchHealth(banner) {
  for (;;) {
    polling = new AbortController();
    const { signal } = polling;
    try {
      await untilVisible(signal);
      publish(banner, await poll(signal));
      await pause(POLL_MS, signal);
    } catch (error) {
      if (signal.aborted) continue;
      // A rate limit says nothing about the cluster.
      if (error.status !== 429) publish(banner, UNKNOWN);
      // This request shows that the node is unreachable, until it is back.
      await Promise.allSettled([get("/healthz", { signal }), pause(error.status === 0 ? POLL_MS / 5 : POLL_MS, signal)]);
    }
  }
}

/** @returns {Promise<Health>} */
async function poll(signal) {
  const report = async (path) => (await send("GET", path, { as: "json", accepts: [503], signal })).body;
  const [ready, serving, cluster, storage] = await Promise.all([
    report("/readyz/cluster"),
    report("/readyz/serving"),
    ...(may("metrics") ? [report("/cluster/nodes"), report("/cluster/hot-cold-stats")] : []),
  ]);
  signal.throwIfAborted();
  const reasons = ready.reasons ?? [];
  const isCutOff = reasons.length > 0;
  // The probe gives a reason for each group whose leader it cannot confirm, and for each replica that lags or has diverged.
  const leaderless = reasons.filter((reason) => /^group \d+: /.test(reason) && !/caught up|diverged/.test(reason)).length;
  const isUnavailable = cluster?.writes_available === undefined ? leaderless > 0 : !cluster.writes_available;
  const unconfirmed = leaderless ? [`this node cannot confirm a leader with a quorum in ${counted(leaderless, "group")}`] : reasons;
  // The survey names the cause; the probes only show its effect.
  const probed = cluster?.problems?.length ? [] : isCutOff ? unconfirmed : serving.reasons ?? [];
  const problems = [
    ...(cluster?.nodes ? problemsOf(cluster) : []).map((problem) => problem.replace(`${WRITES_UNAVAILABLE}: `, "")),
    ...probed,
    cluster?.error && `cannot list the nodes: ${cluster.error.message}`,
    storage?.backpressure?.disk_full && "this node's disk is nearly full: the node transfers leadership or rejects appends",
    storage?.backpressure?.cold_behind && "tiering is falling behind: appends are rejected until it catches up",
  ].filter(Boolean);
  const activity = cluster?.nodes && activityOf(cluster);
  const outage = OUTAGE_TITLES[cluster?.outage?.scope];
  const [level, title] = outage || isUnavailable ? ["unavailable", outage ?? capital(WRITES_UNAVAILABLE)]
    : problems.length ? ["degraded", "Degraded"] : activity ? ["rebalancing", "Rebalancing"] : ["healthy", "Healthy"];
  return { level, title, problems, activity, isCutOff, cluster };
}

/** @param {Health} health */
function publish(banner, health) {
  current = health;
  const { level, title, problems: [first = health.activity, ...others], isCutOff } = health;
  readLocally(isCutOff);
  banner.hidden = level === "healthy" || level === "unknown";
  banner.className = level;
  update(banner, element("div", {}, !banner.hidden && [
    element("p", {},
      element("strong", {}, `${title}. `),
      // The first sentence is the problem; a remedy may follow it.
      first && capital(escapeBidi(first.split(". ")[0])),
      first && `${others.length ? ` (and ${counted(others.length, "more problem")})` : ""}. `,
      may("metrics") && element("a", { href: "#/cluster" }, "Details")),
    isCutOff && element("p", {}, "Streams are read without a quorum, and may be stale."),
  ]));
  updates.dispatchEvent(new Event("health"));
}
