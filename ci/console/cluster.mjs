// Checks of health, the cluster page and the rates.
import assert from "node:assert/strict";

import { Server } from "./client.mjs";
import { button, eventually, link, Node, picture, shows } from "./harness.mjs";

/** @param {Node} lane */
export async function lostNodes(lane) {
  const nodes = (await Server.cluster("member", 3)).map((server) => new Node(server));
  await Promise.all(nodes.map((member) => member.start()));
  const [node] = nodes;
  await node.call("PUT", "/v1/stream/chat/room", "hello\n");
  const page = await lane.open("#/cluster", { node, expected: /status of 503|ERR_/ });
  // Without the permission `metrics`, only the public probes are available.
  const restricted = await lane.open("#/missing", { node, expected: /status of 503|ERR_/ });
  await restricted.route("**/cluster/permissions", (route) => route.fulfill({ json: { access_control: true, permissions: ["read"] } }));
  await restricted.reload();
  await shows(page, "main", "All 3 nodes are reachable, and each of the 4 groups has a leader.");

  await nodes[2].server.kill();
  await shows(page, ".verdict", /^Degraded[^]*Node 3 is unreachable[^]*Writes are available/);
  await shows(page, "tbody", /Node 3[^]*unreachable/);
  await picture(page, "degraded-cluster");
  for (const [hash, heading] of [["#/rates", "Rates"], ["#/bucket/chat", "chat"], ["#/", "Streams"], ["#/stream/chat/room", "room"]]) {
    await page.goto(`${node.url}/${hash}`);
    await shows(page, "h1", heading);
    await shows(page, "#health", "Degraded. Node 3 is unreachable");
  }
  await shows(page, ".value", "hello");
  await picture(page, "degraded");

  await nodes[1].server.kill();
  await shows(page, "#health", /Writes are unavailable. No quorum in all groups[^]*may be stale/);
  await page.reload();
  await shows(page, ".value", "hello");
  await shows(page, "#health", "Writes are unavailable.");
  await picture(page, "no-quorum");
  await link(page, "Details").click();
  await shows(page, ".verdict h2", "Writes are unavailable");
  const groups = page.getByRole("table", { name: "Groups" }).locator("tbody tr");
  await shows(page, groups, /^(\s*Group \d\s+no leader\s+1, 2, 3\s+\S+ \w+\s+[\d,]+\s+unknown\s*){4}$/);
  await picture(page, "no-quorum-cluster");
  await shows(restricted, "#health", "Writes are unavailable. This node cannot confirm a leader with a quorum in 4 groups.");
  await picture(restricted, "no-quorum-restricted");

  await node.server.kill();
  await shows(page, ".verdict h2", "Health unknown");
}

/** @param {Node} lane */
export async function placement(lane) {
  const nodes = (await Server.cluster("spread", 4)).map((server) => new Node(server));
  await Promise.all(nodes.map((member) => member.start()));
  const node = nodes[3];
  const page = await lane.open("#/cluster", { node, expected: /status of 503/ });
  const rows = (name) => page.getByRole("table", { name }).locator("tbody tr");
  await shows(page, "#placement", "Each group is to have 3 voters. No moves are pending.");
  await shows(page, rows("Replicas by node"), /^(\s*Node \d\s+none\s+3\s+\d\s+\S+ \w+\s+\d, \d, \d\s*){4}$/);
  await shows(page, rows("Groups"), "no replica");
  await shows(page, ".verdict h2", "Healthy");
  await picture(page, "placement");

  // A real move of so little data ends between two polls.
  const report = await (await fetch(`http://${node.address}/cluster/nodes`)).json();
  report.nodes[0].zone = "<img src=x onerror=alert(1)>";
  Object.assign(report.placement, {
    balanced: false,
    tolerated_zone_failures: 0,
    unsatisfied: ["too few zones"],
    moves: [{ group: 2, from: 1, to: 4, reason: "ordered", bytes: 8 << 20, bytes_remaining: 2 << 20 }],
  });
  report.operations = { 1: { do: "move", group: 2, from: 1, to: 4, state: "running", began_ms: Date.now(), changed_ms: Date.now() } };
  await page.route("**/cluster/nodes", (route) => route.fulfill({ json: report }));
  await page.reload();
  await shows(page, rows("Moves in progress"), /Group 2\s+node 1\s+node 4\s+ordered\s+2 MiB of 8 MiB/);
  await shows(page, "#placement", /rebalancing[^]*Too few zones[^]*<img src=x/);
  await shows(page, rows("Operations"), "Move group 2 from node 1 to node 4");
  await picture(page, "placement-moving");
  await page.close();
  await Promise.all(nodes.map((member) => member.server.kill()));
}

/** @param {Node} node */
export async function nodeAway(node) {
  await node.call("PUT", "/v1/stream/chat/room", "before\n");
  const page = await node.open("#/stream/chat/room", { expected: /ERR_|status of 503/ });
  await shows(page, ".content", "before");
  await node.server.kill();
  await shows(page, "#trouble", "The node is unreachable. Retrying automatically.");
  await picture(page, "node-away");
  await page.getByLabel("Append text").fill("lost");
  await button(page, "Append").click();
  await shows(page, "form.append", "The node is unreachable.");
  await node.start();
  await eventually(() => page.locator("#trouble").isHidden());
  await node.call("POST", "/v1/stream/chat/room", "after\n");
  await shows(page, ".value", "before\nafter");
}

/** @param {Node} node */
export async function rates(node) {
  const page = await node.open("#/cluster");
  await shows(page, "main", "This is a single node with 4 groups.");
  await picture(page, "one-node");
  await link(page, "Rates").click();
  await node.call("PUT", "/v1/stream/load/one");
  const chart = (title) => page.getByRole("figure").filter({ has: page.getByRole("heading", { name: title }) });
  let isDone = false;
  const load = eventually(async () => { await node.call("POST", "/v1/stream/load/one", "x".repeat(20_000)); return isDone; });
  const checks = (async () => {
    await shows(page, chart("Requests"), /all [\d.,]+\/s/);
    await shows(page, chart("Appends"), /[1-9][\d.,]*\/s/);
    await shows(page, chart("Journal writes"), /[1-9]\d* (KiB|MiB)\/s/);
    await shows(page, chart("Write latency"), /median [\d.,]+ ms/);
    await eventually(async () => /^M.*L.*L/.test(await chart("Appends").locator("path").first().getAttribute("d")));
  })().finally(() => { isDone = true; });
  await Promise.all([checks, load]);
  assert(await page.locator("#health").isHidden(), "a healthy node has no banner");
  await picture(page, "rates");
}
