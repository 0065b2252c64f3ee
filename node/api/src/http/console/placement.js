// Placement: the zone and load of each node, which groups it has, and the replicas that are moving.
import { capital, count, counted, element, size, table, userText } from "./page.js";

/**
 * The section on placement. Empty if every node has every group, and there is nothing to report.
 * @param {object} cluster The body of `/cluster/nodes`.
 * @returns {HTMLElement}
 */
export function placement({ placement: report, nodes, groups }) {
  if (!report?.placed && !report?.unsatisfied.length && !report?.moves.length) return element("section");
  const state = report.balanced ? "No moves are pending."
    : report.moves.length ? "The cluster is rebalancing." : "The placement is not settled.";
  const summary = report.placed
    ? `Each group is to have ${counted(report.voters, "voter")}. ${state}`
    : "Every node has a replica of every group.";
  return element("section", { id: "placement" },
    element("h2", {}, "Placement"),
    element("p", { class: "note" }, summary),
    report.unsatisfied.map((text) => element("p", { class: "state" }, capital(text))),
    report.moves.length > 0 && moves(report.moves),
    report.placed && load(nodes, groups));
}

/**
 * @param {object[]} nodes
 * @param {object[]} groups
 */
function load(nodes, groups) {
  const most = Math.max(1, ...nodes.map(({ hot_bytes }) => hot_bytes ?? 0));
  const rows = nodes.map(({ node, zone, replicas, leaders, hot_bytes }) => [
    `Node ${node}`,
    zone ? userText(zone) : element("span", { class: "note" }, "none"),
    count(replicas),
    count(leaders),
    hot_bytes === null ? element("span", { class: "note" }, "unknown")
      : [size(hot_bytes), element("progress", { max: most, value: hot_bytes, "aria-hidden": "true" })],
    groupsOf(node, groups),
  ]);
  return table("Replicas by node",
    ["Node", "Zone", ["Replicas", "number"], ["Leads", "number"], ["Hot data", "number"], "Groups (leader in bold)"], rows, true);
}

/**
 * @param {number} node
 * @param {object[]} groups
 */
function groupsOf(node, groups) {
  const voting = groups.filter(({ voters }) => voters.includes(node));
  const learning = groups.filter(({ learners }) => learners.includes(node));
  return [
    voting.map(({ group, leader }, at) => [at > 0 && ", ", element(leader === node ? "strong" : "span", {}, String(group))]),
    learning.length > 0 && element("small", {}, `learner of ${learning.map(({ group }) => group).join(", ")}`),
  ];
}

/** @param {object[]} steps */
function moves(steps) {
  const rows = steps.map(({ group, from, to, reason, bytes, bytes_remaining: remaining }) => [
    `Group ${group}`,
    from === null ? "new replica" : `node ${from}`,
    to === null ? "removed" : `node ${to}`,
    reason,
    to !== null && (remaining === null ? element("span", { class: "note" }, "unknown") : [
      `${size(remaining)} of ${size(bytes)}`,
      element("progress", { max: bytes || 1, value: bytes - remaining, "aria-label": `Progress of group ${group}` }),
    ]),
  ]);
  return table("Moves in progress", ["Moving", "From", "To", "Reason", ["Remaining", "number"]], rows, true);
}
