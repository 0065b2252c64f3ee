// The top of the cluster page: the state and its problems, availability, fault tolerance, capacity and the backup.
import { capital, counted, element, escapeBidi, exactTime, size } from "./page.js";

const TONES = { healthy: "good", rebalancing: "planned", degraded: "warning", unavailable: "bad" };

/**
 * @param {import("./health.js").Health} health
 * @param {object} storage The body of `/cluster/hot-cold-stats`.
 */
export function overview({ level, title, problems, activity, cluster }, storage) {
  const figures = cluster.nodes && [availability(cluster), tolerance(cluster), capacity(cluster), backup(cluster, storage)];
  return element("section", { class: `card verdict ${TONES[level]}` },
    element("div", { role: "status" },
      element("h2", {}, title),
      problems.length > 0 && element("ul", {}, problems.map((problem) => element("li", {}, withCode(capital(escapeBidi(problem)))))),
      reasons(cluster).map((text) => element("p", { class: "note" }, withCode(text))),
      activity && element("p", {}, `${capital(activity)}.`),
      [...cluster.warnings ?? [], ...cluster.placement?.unsatisfied ?? []]
        .map((text) => element("p", { class: "note" }, capital(escapeBidi(text))))),
    figures && element("dl", { class: "overview" }, figures));
}

/** Why nodes are unreachable, with one line for all that have the same reason. */
function reasons({ nodes = [] }) {
  const texts = new Set(nodes.map((node) => node.unreachable_reason).filter(Boolean));
  return [...texts].map((text) => {
    const numbers = nodes.filter((node) => node.unreachable_reason === text).map(({ node }) => node);
    return `${numbers.length === 1 ? "Node" : "Nodes"} ${numbers.join(", ")}: ${text}`;
  });
}

/** The node puts commands between backticks. */
const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? element("code", {}, part) : part));

/** @param {"caution" | "alarm" | false} [tone] */
const figure = (name, value, note, tone) =>
  element("div", {}, element("dt", {}, name), element("dd", {}, element("strong", { class: tone }, value), element("small", {}, note)));

function availability({ nodes, groups, outage }) {
  const writable = groups.length - (outage?.groups.length ?? 0);
  const reachable = nodes.filter((node) => node.reachable).length;
  const note = nodes.length > 1 ? `${reachable} of ${nodes.length} nodes reachable` : "Single node";
  return figure("Availability", `${writable} of ${counted(groups.length, "group")} writable`,
    outage?.scope === "isolated" ? `Through this node. ${note}` : note, Boolean(outage) && "alarm");
}

function tolerance({ nodes, outage, tolerated_failures: failures, placement }) {
  const name = "Tolerated failures";
  if (outage) return figure(name, "None", "An outage is in progress", "alarm");
  if (nodes.length === 1) return figure(name, "None", "Data is not replicated");
  if (!failures) return figure(name, "None", "Another failure may stop writes", "caution");
  const zones = placement?.tolerated_zone_failures ?? null;
  const ofZones = zones ? `Or the loss of ${counted(zones, "zone")}` : "But not the loss of a zone";
  return figure(name, counted(failures, "node"), zones === null ? "No zones are configured" : ofZones);
}

/** Streams are spread evenly over the groups, so the node with the least free space per replica fills up first. */
function capacity({ nodes, groups }) {
  const storing = nodes.filter(({ replicas, free_bytes }) => replicas > 0 && free_bytes !== null);
  if (!storing.length) return figure("Capacity", "Unknown", "No storage node has reported its disk");
  const fitting = (node) => Math.floor(node.free_bytes * groups.length / node.replicas);
  const tightest = storing.reduce((one, other) => (fitting(other) < fitting(one) ? other : one));
  const hot = groups.reduce((sum, group) => sum + (group.hot_bytes ?? 0), 0);
  const limit = nodes.length > 1 && `. After replication; node ${tightest.node} fills up first`;
  return figure("Capacity", `${size(fitting(tightest))} free`, [`${size(hot)} of hot data`, limit],
    storing.some(({ disk }) => disk === "nearly_full" || disk === "full") && "alarm");
}

/** The age at which the alert `HoldfastBackupBehind` fires. */
const BACKUP_AGE_MAX_MS = 600_000;

function backup({ groups }, { backend }) {
  if (backend !== "s3") return figure("Backup", "Not configured", "Continuous backup requires S3");
  const unconfirmed = groups.filter((group) => group.backup_age_ms === undefined).length;
  if (unconfirmed) return figure("Backup", "Not confirmed", `In ${counted(unconfirmed, "group")}`, "caution");
  const ms = Math.max(...groups.map((group) => group.backup_age_ms));
  const age = ms < 120_000 ? counted(Math.ceil(ms / 1000), "second") : counted(Math.round(ms / 60_000), "minute");
  const note = restorable(groups, ` until ${age} ago`) ?? "It has all earlier writes";
  return figure("Backup", `${age} old`, note, ms > BACKUP_AGE_MAX_MS && "alarm");
}

/**
 * The period to which all groups can be restored, if there is one.
 * @param {{restorable_since_ms?: number}[]} groups
 * @param {string} end
 */
function restorable(groups, end) {
  const starts = groups.map((group) => group.restorable_since_ms);
  return starts.every(Number.isFinite) ? ["Restorable from ", exactTime(Math.max(...starts)), end] : undefined;
}
