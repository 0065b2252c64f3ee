// The cluster: what is wrong now, its nodes, placement, groups and operations, and where the bytes of streams are.
import { healthUpdates } from "./health.js";
import { ago, capital, count, counted, duration, element, rounded, size, table, update } from "./page.js";
import { placement } from "./placement.js";
import { send } from "./server.js";

/** The cluster as the node that served this page sees it. */
export async function showCluster(view, names, query, signal) {
  document.title = "Cluster · Holdfast";
  const content = element("div", {}, element("p", { class: "note" }, "Collecting reports from the nodes…"));
  view.append(element("h1", {}, "Cluster"), content);
  for await (const health of healthUpdates(signal)) {
    let sections = [element("section", { class: "card verdict bad", role: "status" },
      element("h2", {}, "Health unknown"), element("p", {}, "This node did not report the state of the cluster."))];
    try {
      const paths = ["/cluster/status", "/cluster/hot-cold-stats"];
      const responses = await Promise.all(paths.map((path) => send("GET", path, { as: "json", signal })));
      const [node, storage] = responses.map(({ body }) => body);
      const { cluster } = health;
      if (cluster) {
        sections = [
          verdict(health, node), nodes(cluster, node), placement(cluster), groups(cluster, node), stored(storage, cluster), operations(cluster),
        ];
      }
    } catch (error) {
      if (!error.passes) throw error;
    }
    update(content, element("div", {}, sections));
  }
}

/** @param {import("./health.js").Health} health */
function verdict({ level, title, problems, cluster }, node) {
  if (level !== "healthy") {
    return element("section", { class: `card verdict ${level === "degraded" ? "warning" : "bad"}`, role: "status" },
      element("h2", {}, title),
      element("ul", {}, problems.map((problem) => element("li", {}, withCode(capital(problem))))),
      cluster.writes_available && !cluster.outage && element("p", {}, `Writes are available. ${tolerance(cluster)}`));
  }
  const groups = counted(node.groups.length, "group");
  return element("section", { class: "card verdict good", role: "status" },
    element("h2", {}, title),
    element("p", {}, node.members.length > 1
      ? `All ${node.members.length} nodes are reachable, and each of the ${groups} has a leader.`
      : `This is a single node with ${groups}.`),
    node.members.length > 1 && element("p", {}, tolerance(cluster)),
    (cluster.warnings ?? []).map((warning) => element("p", { class: "note" }, capital(warning))));
}

/** The node puts commands between backticks. */
const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? element("code", {}, part) : part));

function tolerance({ tolerated_failures: failures, placement }) {
  if (!failures) return "The cluster tolerates no further failure.";
  const zones = placement?.tolerated_zone_failures ?? null;
  const ofZones = zones === null ? "" : zones ? `, or the loss of ${counted(zones, "zone")}` : ", but not the loss of a zone";
  return `The cluster tolerates ${counted(failures, "failure")}${ofZones}.`;
}

const PEER_STATES = { connected: "connected", connecting: "connecting", unreachable: "unreachable", closed: "disconnected" };
const ROLES = { active: "active", drained: "drained", leaving: "leaving" };

function nodes(cluster, node) {
  const peers = new Map(node.peers.map((peer) => [peer.node_id, peer]));
  const known = (value, format) => (typeof value === "number" ? format(value) : element("span", { class: "note" }, "unknown"));
  const all = cluster.nodes ?? [
    { node: node.node_id, address: node.advertise }, ...node.peers.map((peer) => ({ node: peer.node_id, address: peer.address })),
  ];
  const rows = all.map(({ node: number, address, role, kind = "storage", lag, free_bytes, corrupt_records }) => {
    const peer = peers.get(number);
    const isHere = number === node.node_id;
    const state = isHere ? "this node" : PEER_STATES[peer?.state] ?? "unknown";
    return [
      [`Node ${number}`, element("small", {}, address)],
      [kind !== "storage" && kind, (kind === "storage" || role !== "active") && (ROLES[role] ?? "unknown")].filter(Boolean).join(", "),
      [element("span", { class: isHere || peer?.state === "connected" ? "state ok" : "state" }, state),
        peer?.reason && element("small", {}, peer.reason),
        peer?.reason && peer.last_answer_ms && element("small", {}, `last response ${duration(peer.last_answer_ms / 1000)} ago`)],
      peer?.state === "connected" && peer.round_trip_us !== undefined ? `${rounded(peer.round_trip_us / 1000)} ms` : "",
      peer?.queued_bytes ? size(peer.queued_bytes) : "",
      known(lag, count),
      known(free_bytes, size),
      known(corrupt_records, count),
    ];
  });
  return element("section", {},
    element("h2", {}, "Nodes"),
    element("p", { class: "note" }, `Reported by node ${node.node_id}, version ${node.version}.`),
    table("Nodes", [
      "Node", "Role", "Connection",
      ...["Round-trip time", "Send queue", "Lag", "Free space", "Corrupt records"].map((title) => [title, "number"]),
    ], rows, true));
}

/** The voters of a group. One that was replaced or removed is marked. */
function voters({ voters, members }) {
  const names = members?.filter(({ voter }) => voter).map(({ node, former }) => (former ? `${node} (old)` : node));
  return (names ?? voters).join(", ");
}

function groups(cluster, node) {
  const known = new Map((cluster.groups ?? []).map((group) => [group.group, group]));
  const rows = node.groups.map((here) => {
    // A replica keeps naming its last leader after the quorum is lost; only the survey confirms one.
    const group = known.get(here.group) ?? { ...here, leader: undefined };
    const isChanging = group.as_wanted === false;
    const isLocal = here.is_local ?? true;
    const behind = (here.committed?.index ?? 0) - (here.applied?.index ?? 0);
    const lag = behind > 0 ? `${count(behind)} ${behind === 1 ? "entry" : "entries"}` : "none";
    return [
      `Group ${here.group}`,
      group.leader ? `node ${group.leader}` : element("span", { class: "state" }, "no leader"),
      [voters(group), group.learners?.length > 0 && element("small", {}, `learners: ${group.learners.join(", ")}`)],
      typeof group.hot_bytes === "number" && size(group.hot_bytes),
      isLocal && count(here.committed?.index ?? 0),
      isLocal && group.leader ? lag : element("span", { class: "note" }, isLocal ? "unknown" : "no replica"),
      isChanging && `changing${group.waits_for ? `: ${group.waits_for}` : ""}`,
    ];
  });
  return element("section", {},
    element("h2", {}, "Groups"),
    element("p", { class: "note" },
      "Each stream belongs to one Raft group. An append is acknowledged when a quorum of the group's voters has stored it."),
    table("Groups", [
      "Group", "Leader", "Voters", ...["Hot data", "Commit index", "Local lag"].map((title) => [title, "number"]), "Membership",
    ], rows, true));
}

function stored({ backend, total, traffic }, { placement }) {
  const hasReplicas = !placement?.placed || total?.replicas > 0;
  if (!total || !hasReplicas) return element("section");
  const stores = { local: "local directory", s3: "S3" };
  const rows = [
    ["Hot data", size(total.hot_bytes)],
    ["Cold data", size(total.cold_bytes)],
    ["Objects", count(total.objects)],
    ["Reclaimable", size(total.dead_bytes)],
    ["Failed requests", count(traffic?.failures ?? 0)],
  ];
  return element("section", {},
    element("h2", {}, placement?.placed ? "Storage of this node's replicas" : "Storage"),
    element("p", { class: "note" }, backend
      ? `Cold data is tiered to the object store (${stores[backend] ?? backend}).`
      : "Tiering is disabled: all data stays in the journal."),
    element("dl", { class: "figures" }, (backend ? rows : rows.slice(0, 1)).map(([name, value]) =>
      element("div", {}, element("dt", {}, name), element("dd", {}, value)))));
}

function operations({ operations = {} }) {
  const rows = Object.entries(operations).reverse().map(([number, operation]) => {
    const { do: action, node, group, from, to, voters, nodes, version, lost, state, note, began_ms, changed_ms } = operation;
    const order = [
      action, group !== undefined && `group ${group}`, from !== undefined && `from node ${from}`, group !== undefined && "to",
      (node ?? to) !== undefined && `node ${node ?? to}`, voters !== undefined && `voters to ${voters}`,
      nodes && (nodes.length ? `nodes ${nodes.join(", ")}` : "all nodes"), version && `to version ${version}`, lost && "(lost)",
    ];
    const text = capital(order.filter(Boolean).join(" "));
    return [number, text, [state, note && element("small", {}, note)], ago(began_ms), ago(changed_ms)];
  });
  return element("section", {},
    element("h2", {}, "Operations"),
    rows.length
      ? table("Operations", [["ID", "number"], "Operation", "State", "Started", "Updated"], rows, true)
      : element("p", { class: "note" },
        "No operations. Use ", element("code", {}, "holdfast cluster"), " to replace, drain, restart or remove nodes, or to move replicas."));
}
