// Reports of a cluster that is too large to start, derived from the responses of a real node.
import { eventually } from "./harness.mjs";

const GIB = 2 ** 30;
const ZONES = ["eu-west-1a", "eu-west-1b", "eu-west-1c"];
const NODES_PER_ZONE = 10;
const GROUPS = 64;
const PATHS = ["nodes", "status", "hot-cold-stats"];

const range = (length) => Array.from({ length }, (_, at) => at);

/**
 * The responses of a node once it is healthy, as the arguments of `LargeCluster`.
 * @param {import("./harness.mjs").Node} node
 */
export const healthyResponses = (node) => eventually(async () => {
  const bodies = await Promise.all(PATHS.map(async (path) => (await fetch(`http://${node.address}/cluster/${path}`)).json()));
  return bodies[0].healthy && bodies;
});

/** A healthy cluster of 30 nodes in three zones with 64 groups, as node 101 reports it. The methods change its state. */
export class LargeCluster {
  constructor(report, status, storage) {
    const groups = range(GROUPS).map((group) => {
      const voters = ZONES.map((_, zone) => 100 * (zone + 1) + 1 + ((group + zone * Math.floor(group / NODES_PER_ZONE)) % NODES_PER_ZONE));
      const members = voters.map((node) => ({ ...report.groups[0].members[0], node, member: node }));
      return { ...report.groups[0], group, leader: voters[group % 3], voters, members, tolerated_failures: 1, hot_bytes: 8 * GIB, backup_age_ms: 4000 };
    });
    const nodes = ZONES.flatMap((zone, index) => range(NODES_PER_ZONE).map((at) => {
      const node = 100 * (index + 1) + 1 + at;
      const replicas = groups.filter(({ voters }) => voters.includes(node)).length;
      const hot_bytes = 8 * GIB * replicas;
      return { ...report.nodes[0], node, member: node, zone, address: `10.0.${index}.${at + 1}:4437`, replicas, hot_bytes, free_bytes: 200 * GIB - hot_bytes };
    }));
    const placement = { ...report.placement, placed: true, voters: 3, tolerated_zone_failures: 1 };
    this.report = { ...report, tolerated_failures: 1, nodes, groups, placement };
    this.status = {
      ...status,
      node_id: 101,
      peers: nodes.slice(1).map(({ node, address }) => ({ node_id: node, address, state: "connected", round_trip_us: 800 })),
      groups: groups.map(({ group, voters }) => ({ ...status.groups[0], group, voters, is_local: voters.includes(101), applied: { index: 999 } })),
    };
    const local = groups.filter(({ voters }) => voters.includes(101));
    this.storage = {
      ...storage,
      backend: "s3",
      total: { ...storage.total, hot_bytes: nodes[0].hot_bytes, cold_bytes: 900 * GIB, objects: 14_400 },
      groups: local.map(({ group, leader }) => ({ ...storage.groups[0], group, leads: leader === 101 })),
    };
  }

  /** Makes the page show this cluster. */
  async showIn(page) {
    await page.unrouteAll({ behavior: "ignoreErrors" });
    const bodies = [this.report, this.status, this.storage];
    await Promise.all(PATHS.map((path, at) => page.route(`**/cluster/${path}`, (route) => route.fulfill({ json: bodies[at] }))));
    await page.reload();
  }

  node(number) {
    return this.report.nodes.find(({ node }) => node === number);
  }

  /** Begins to move a replica: its target is a learner that has a quarter of the data. */
  move(number, from, to, reason) {
    const { groups, placement, problems } = this.report;
    const group = groups[number];
    Object.assign(group, { as_wanted: false, learners: [to] });
    group.members.push({ node: to, member: to, voter: false, former: false, lag: 0 });
    this.lag(number, to);
    placement.balanced = false;
    placement.moves.push({ group: number, from, to, reason, bytes: 8 * GIB, bytes_remaining: 6 * GIB });
    problems.push(`the membership change of group ${number} is not finished`);
  }

  /** Lets a replica fall behind. */
  lag(group, number) {
    this.report.groups[group].members.find(({ node }) => node === number).lag = 912;
    this.node(number).lag += 912;
    this.report.problems.push(`node ${number} has not caught up in group ${group} (lag 912)`);
  }

  /** Makes the matching nodes unreachable. Groups with a quorum elect a new leader. */
  kill(matches) {
    const { report } = this;
    for (const node of report.nodes.filter(matches)) {
      Object.assign(node, { reachable: false, version: null, lag: null, disk: "unknown", free_bytes: null, corrupt_records: null, hot_bytes: null });
      Object.assign(this.status.peers.find(({ node_id }) => node_id === node.node), { state: "connecting", reason: "Connection refused" });
      report.problems.push(`node ${node.node} is unreachable`);
    }
    for (const group of report.groups) {
      const alive = group.voters.filter((node) => this.node(node).reachable);
      group.tolerated_failures = Math.max(0, alive.length - 2);
      if (alive.length < 2) group.leader = null;
      else if (!alive.includes(group.leader)) group.leader = alive[0];
    }
    report.tolerated_failures = report.placement.tolerated_zone_failures = 0;
    const stopped = report.groups.filter(({ leader }) => !leader).map(({ group }) => group);
    if (!stopped.length) return;
    Object.assign(report, { writes_available: false, outage: { scope: "partial", groups: stopped } });
    report.problems.unshift(`no quorum in groups ${stopped.join(", ")}`);
  }
}
