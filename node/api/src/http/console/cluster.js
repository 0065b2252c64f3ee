// The cluster page: the overview and the matrix, then moves, operations, storage and the details of duties and groups.
import { healthUpdates } from "./health.js";
import { matrix } from "./matrix.js";
import { overview } from "./overview.js";
import { ago, capital, count, element, escapeBidi, size, table, update } from "./page.js";
import { send } from "./server.js";

/** The cluster as the node that served this page sees it. */
export async function showCluster(view, names, query, signal) {
  document.title = "Cluster · Holdfast";
  const content = element("div", {}, element("p", { class: "note" }, "Collecting reports from the nodes…"));
  view.append(element("h1", {}, "Cluster"), content);
  for await (const health of healthUpdates(signal)) {
    let sections = [element("section", { class: "card verdict bad" }, element("div", { role: "status" },
      element("h2", {}, "Health unknown"), element("p", {}, "This node did not report the state of the cluster.")))];
    try {
      const paths = ["/cluster/status", "/cluster/hot-cold-stats"];
      const responses = await Promise.all(paths.map((path) => send("GET", path, { as: "json", signal })));
      const [node, storage] = responses.map(({ body }) => body);
      if (health.cluster) {
        const cluster = health.cluster.nodes ? health.cluster : localView(node);
        sections = [
          overview(health, storage), matrix(cluster, node), moves(cluster), operations(cluster), stored(storage, cluster),
          duties(cluster), groups(cluster, node),
        ];
      }
    } catch (error) {
      if (!error.passes) throw error;
    }
    update(content, element("div", {}, sections));
  }
}

/**
 * What `/cluster/status` tells of nodes and groups, for when `/cluster/nodes` fails. It has no leaders: a replica keeps naming its last
 * leader after the quorum is lost.
 */
function localView({ node_id, advertise, peers, groups }) {
  const others = peers.map((peer) => ({ node: peer.node_id, address: peer.address, reachable: peer.state === "connected" }));
  return {
    nodes: [{ node: node_id, address: advertise, reachable: true }, ...others].sort((one, other) => one.node - other.node),
    groups: groups.map(({ group, voters }) => ({ group, members: voters.map((node) => ({ node, voter: true })) })),
  };
}

function moves({ placement }) {
  if (!placement?.moves.length) return element("section", { hidden: true });
  const rows = placement.moves.map(({ group, from, to, reason, bytes, bytes_remaining: remaining }) => [
    `Group ${group}`,
    from === null ? "new replica" : `node ${from}`,
    to === null ? "removed" : `node ${to}`,
    reason,
    to !== null && (remaining === null ? element("span", { class: "note" }, "unknown") : [
      `${size(remaining)} of ${size(bytes)}`,
      element("progress", { max: bytes || 1, value: bytes - remaining, "aria-label": `Progress of group ${group}` }),
    ]),
  ]);
  return element("section", {},
    element("h2", {}, "Moves in progress"),
    filledTable("Moves in progress", ["Moving", "From", "To", "Reason", ["Remaining", "number"]], rows));
}

/** A table without the columns in which every cell is `false`. */
function filledTable(caption, columns, rows) {
  const isFilled = (_, at) => rows.some((row) => row[at] !== false);
  return table(caption, columns.filter(isFilled), rows.map((row) => row.filter(isFilled)), true);
}

function duties({ duties = [] }) {
  if (!duties.length) return element("section", { hidden: true });
  const sorted = [...duties].sort((one, other) => other.overdue - one.overdue);
  const rows = sorted.map(({ duty, node, group, overdue, last_success_age_ms: age, backlog, blocker, defects = [] }) => [
    `${capital(duty)}${group === undefined ? "" : ` of group ${group}`}`,
    `node ${node}`,
    overdue ? element("span", { class: "state" }, "overdue") : "on time",
    age === undefined ? "none" : ago(Date.now() - age),
    count(backlog),
    escapeBidi([...defects, blocker].filter(Boolean).join("; ")) || false,
  ]);
  return element("section", {}, element("details", {},
    element("summary", {}, "Background duties"),
    filledTable("Background duties", ["Duty", "Node", "State", "Last success", ["Backlog", "number"], "Cause"], rows)));
}

function groups(cluster, node) {
  const replicas = new Map(node.groups.filter((replica) => replica.is_local).map((replica) => [replica.group, replica]));
  const rows = cluster.groups.map(({ group, leader, members, hot_bytes, as_wanted, waits_for }) => {
    const names = (isVoter) =>
      members.filter(({ voter }) => voter === isVoter).map(({ node, former }) => (former ? `${node} (old)` : node)).join(", ");
    const here = replicas.get(group);
    const behind = (here?.committed?.index ?? 0) - (here?.applied?.index ?? 0);
    return [
      `Group ${group}`,
      leader ? `node ${leader}` : element("span", { class: "state" }, "no leader"),
      names(true),
      names(false) || false,
      typeof hot_bytes === "number" && size(hot_bytes),
      here !== undefined && count(here.committed?.index ?? 0),
      behind > 0 && count(behind),
      as_wanted === false && `changing${waits_for ? `: ${waits_for}` : ""}`,
    ];
  });
  return element("section", {}, element("details", {},
    element("summary", {}, "Group details"),
    filledTable("Groups", [
      "Group", "Leader", "Voters", "Learners", ...["Hot data", "Local commit index", "Local lag"].map((title) => [title, "number"]),
      "Membership",
    ], rows)));
}

function stored({ backend, total, traffic }, { placement }) {
  const hasReplicas = !placement?.placed || total?.replicas > 0;
  if (!total || !hasReplicas) return element("section", { hidden: true });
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
