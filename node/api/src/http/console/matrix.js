// The matrix of the cluster page: a row for each node, grouped by zone, and a column for each group.
import { capital, count, counted, duration, element, rounded, size, userText } from "./page.js";

/** With more groups, columns are narrow, only every fourth is numbered, and connections are initially hidden. */
const SPACIOUS_GROUPS_MAX = 16;

/** The marks of replicas, by class. Each has its own shape, so that none depends on colour. */
const MARKS = {
  leader: "leader", voter: "voter", learner: "learner", lagging: "lagging", incoming: "moving in", outgoing: "moving out", dead: "unreachable",
};
const DISK_PROBLEMS = { nearly_full: "disk nearly full", full: "disk full", stalled: "disk stalled" };

/**
 * @param {object} cluster The body of `/cluster/nodes`.
 * @param {object} here The body of `/cluster/status`.
 */
export function matrix(cluster, here) {
  const { nodes, groups } = cluster;
  const isDense = groups.length > SPACIOUS_GROUPS_MAX;
  const columns = nodeColumns(cluster, here).filter(({ content }) => nodes.some(content));
  const moves = cluster.placement?.moves ?? [];
  const replicas = new Map(nodes.map((node) => [node, groups.map((group) => replicaOf(node, group, moves))]));
  const marks = new Set([...replicas.values()].flat().map((replica) => replica?.mark));

  const row = (node) => element("tr", { class: !node.reachable && "down" },
    element("th", { scope: "row", title: node.address }, `Node ${node.node}`),
    element("td", { class: "status" }, status(node, here)),
    replicas.get(node).map((replica, at) => replicaCell(replica, node, groups[at])),
    columns.map(({ content, style }) => element("td", { class: style }, content(node))));
  const zones = [...Map.groupBy(nodes, ({ zone }) => zone ?? "")].sort(([one], [other]) => !one - !other || one.localeCompare(other));
  const hasZones = nodes.some(({ zone }) => zone);

  return element("section", { id: "matrix" },
    element("h2", {}, "Nodes and groups"),
    element("div", { class: "legend note" },
      element("ul", { "aria-label": "Legend" }, Object.entries(MARKS).filter(([mark]) => marks.has(mark))
        .map(([mark, name]) => element("li", {}, element("span", { class: `mark ${mark}` }), capital(name)))),
      element("label", {}, element("input", { type: "checkbox", checked: !isDense }), " Show connections")),
    element("div", { class: "wide", role: "region", tabindex: 0, "aria-label": "Nodes and groups" },
      element("table", { class: isDense && "dense" },
        element("caption", { class: "unseen" }, "Nodes and groups"),
        element("thead", {}, element("tr", {},
          element("th", { scope: "col" }, "Node"),
          element("th", { scope: "col", class: "status" }, "State", element("span", { class: "axis-name", "aria-hidden": "true" }, "Group")),
          groups.map(({ group }) => element("th", { scope: "col", class: groupClass(group), "aria-label": `Group ${group}` },
            element("span", {}, group))),
          columns.map(({ title, style }) => element("th", { scope: "col", class: style }, title)))),
        zones.map(([zone, members]) => element("tbody", {},
          hasZones && zoneRow(zone, members, 2 + groups.length + columns.length), members.map(row))),
        nodes.length > 1 && groups.every((group) => "tolerated_failures" in group) && toleranceRow(cluster, columns))),
    element("p", { class: "note" },
      "Each stream belongs to one Raft group. An append is acknowledged when a quorum of the group's voters has stored it. ",
      `Reported by node ${here.node_id}, version ${here.version}.`));
}

const groupClass = (group) => (group % 4 ? "group" : "group fourth");

/** The columns after the groups. The content is falsy where a node has nothing to show. */
function nodeColumns({ nodes }, here) {
  const peers = new Map(here.peers.map((peer) => [peer.node_id, peer]));
  const hasMixedVersions = new Set(nodes.map(({ version }) => version).filter(Boolean)).size > 1;
  const queued = ({ node }) => peers.get(node)?.queued_bytes > 0 && size(peers.get(node).queued_bytes);
  return [
    { title: "Hot data", style: "number", content: dataBar },
    { title: "Free", style: "number", content: ({ free_bytes: free }) => typeof free === "number" && size(free) },
    { title: "Version", content: ({ version }) => hasMixedVersions && version },
    { title: "Address", style: "connection", content: ({ address }) => address },
    { title: "Round-trip time", style: "connection number", content: ({ node }) => roundTrip(peers.get(node)) },
    { title: "Send queue", style: "connection number", content: queued },
    { title: "Connection error", style: "connection prose", content: ({ node }) => connectionError(peers.get(node)) },
  ];
}

/** Hot data, as a share of itself and the free space: the report does not have the size of the disk. */
function dataBar({ kind, hot_bytes: hot, free_bytes: free }) {
  if (kind === "edge" || typeof hot !== "number" || typeof free !== "number") return false;
  const share = hot && hot / (hot + free);
  const text = `${count(100 * share)}% of the usable disk space`;
  return [size(hot), element("meter", { value: share, title: text, "aria-label": text })];
}

const roundTrip = (peer) => peer?.state === "connected" && peer.round_trip_us !== undefined && `${rounded(peer.round_trip_us / 1000)} ms`;

function connectionError(peer) {
  if (!peer?.reason) return false;
  return peer.last_answer_ms ? `${peer.reason}; last response ${duration(peer.last_answer_ms / 1000)} ago` : peer.reason;
}

function status({ node, reachable, role = "active", kind, disk, lag, corrupt_records: corrupt }, here) {
  const faults = [!reachable && "unreachable", DISK_PROBLEMS[disk], corrupt > 0 && counted(corrupt, "corrupt record")].filter(Boolean);
  const facts = [node === here.node_id && "this node", kind === "edge" && kind, role !== "active" && role, lag > 0 && `lag ${count(lag)}`];
  const parts = [...faults.map((fault) => element("strong", { class: "alarm" }, fault)), ...facts.filter(Boolean)];
  return parts.length ? parts.map((part, at) => [at > 0 && ", ", part]) : "up";
}

function zoneRow(zone, members, width) {
  const down = members.filter(({ reachable }) => !reachable).length;
  return element("tr", { class: "zone" }, element("th", { scope: "rowgroup", colspan: width }, element("span", {},
    zone ? ["Zone ", userText(zone)] : "No zone",
    down > 0 && element("span", { class: "alarm" }, ` ${down} of ${counted(members.length, "node")} unreachable`))));
}

/** What a node has of a group, if anything. */
function replicaOf(node, { group, leader, members }, moves) {
  const own = members.filter((member) => member.node === node.node);
  const member = own.find(({ former }) => !former);
  const move = moves.find((move) => move.group === group && [move.from, move.to].includes(node.node));
  const isTarget = move?.to === node.node;
  if (!own.length && !isTarget) return undefined;
  const role = member && (leader === node.node ? "leader" : member.voter ? "voter" : "learner");
  const isDead = !node.reachable || (!member && !isTarget);
  const direction = move && (isTarget ? "incoming" : "outgoing");
  const text = [
    role, !node.reachable && MARKS.dead, MARKS[direction], member?.lag > 0 && `lag ${count(member.lag)}`,
    own.some(({ former }) => former) && "old member not yet removed",
  ].filter(Boolean).join(", ");
  const mark = isDead ? "dead" : role === "leader" ? role : direction ?? (role === "voter" && member.lag > 0 ? "lagging" : role);
  return { mark, text, isMoving: Boolean(move) };
}

function replicaCell(replica, { node }, { group }) {
  if (!replica) return element("td", { class: groupClass(group) });
  const { mark, text, isMoving } = replica;
  return element("td", { class: `${groupClass(group)}${isMoving ? " moving" : ""}`, title: `Group ${group} on node ${node}: ${text}` },
    element("span", { class: `mark ${mark}`, role: "img", "aria-label": text }));
}

function toleranceRow({ groups, outage }, columns) {
  const cell = ({ group, tolerated_failures: failures }) => {
    const isDown = outage?.groups.includes(group);
    const text = isDown ? "accepts no writes" : `tolerates ${counted(failures, "failure")}`;
    return element("td", { class: `${groupClass(group)}${isDown ? " stopped" : failures ? "" : " at-risk"}`, title: `Group ${group} ${text}` },
      isDown ? element("span", { role: "img", "aria-label": text }, "!") : failures);
  };
  return element("tfoot", {}, element("tr", {},
    element("th", { scope: "row", colspan: 2 }, "Tolerated failures"),
    groups.map(cell),
    columns.map(({ style }) => element("td", { class: style }))));
}
