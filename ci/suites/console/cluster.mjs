// Checks of health, the cluster page and the rates.
import assert from "node:assert/strict";

import { Server } from "./client.mjs";
import { button, eventually, JSON_TYPE, link, Node, picture, shows } from "./harness.mjs";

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
  await shows(page, ".verdict", /^Healthy[^]*4 of 4 groups writable\s+3 of 3 nodes reachable\s+Tolerated failures\s+1 node/);
  await page.getByText("Background duties").first().click();
  await shows(page, "details[open] table", /Scrub\s+node 1\s+on time/);
  await page.getByText("Background duties").first().click();

  await nodes[2].server.kill();
  await shows(page, ".verdict", /^Degraded[^]*Node 3 is unreachable[^]*4 of 4 groups writable\s+2 of 3 nodes reachable/);
  await shows(page, ".verdict", /Node 3: [^\n]*refused/);
  await shows(page, "#matrix .down", /^Node 3\s+unreachable/);
  assert.equal(await page.getByRole("img", { name: "voter, unreachable" }).count(), 4);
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
  await shows(page, ".verdict", /Nodes 2, 3 are unreachable[^]*0 of 4 groups writable/);
  await page.getByText("Group details").click();
  const groups = page.getByRole("table", { name: "Groups", exact: true }).locator("tbody tr");
  await shows(page, groups, /^(\s*Group \d\s+no leader\s+1, 2, 3\s[^G]*){4}$/);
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
  // The fourth node gets its share of the replicas.
  const replicas = async () => String(await page.locator("#matrix tbody tr").evaluateAll((rows) =>
    rows.map((row) => row.querySelectorAll(".leader, .voter").length)));
  await eventually(async () => await replicas() === "3,3,3,3");
  await shows(page, ".verdict h2", "Healthy");
  await picture(page, "placement");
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
  await shows(page, ".overview", /4 of 4 groups writable\s+Single node[^]*Data is not replicated[^]*Backup\s+Not configured/);
  await picture(page, "one-node");
  await link(page, "Rates").click();
  await node.call("PUT", "/v1/stream/load/one");
  const chart = (title) => page.getByRole("figure").filter({ has: page.getByRole("heading", { name: title }) });
  let [isDone, isReading] = [false, true];
  const read = () => node.call("POST", "/v1/follow?live=false", '{"streams":{"load/one":null}}', JSON_TYPE);
  const append = () => node.call("POST", "/v1/stream/load/one", "x".repeat(20_000));
  const load = eventually(async () => { await (isReading ? read() : append()); return isDone; });
  const checks = (async () => {
    // The client packages read with POST. More requests than the console's own show that a sample has some.
    await shows(page, chart("Requests"), /all ([3-9]|\d\d)[\d.,]*\/s/);
    await shows(page, chart("Appends").locator(".values"), /^0\/s$/);
    isReading = false;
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
