// Checks of the cluster page with 30 nodes and 64 groups, in each state.
import assert from "node:assert/strict";

import { assertReadable } from "./accessibility.mjs";
import { eventually, link, picture, shows } from "./harness.mjs";
import { healthyResponses, LargeCluster } from "./reports.mjs";

/** Opens the cluster page. `show` displays a healthy large cluster after a change, and waits for the title of its state. */
async function openLarge(node) {
  const templates = await healthyResponses(node);
  const page = await node.open("#/cluster");
  const show = async (title, change = () => {}) => {
    const cluster = new LargeCluster(...structuredClone(templates));
    change(cluster);
    await cluster.showIn(page);
    await shows(page, ".verdict h2", title);
    return cluster;
  };
  return { page, show };
}

const marks = (page, mark) => page.locator(`#matrix td .mark.${mark}`).count();
const row = (page, node) => page.locator("#matrix tr").filter({ has: page.getByRole("rowheader", { name: `Node ${node}`, exact: true }) });
const replica = (page, node, group) => row(page, node).locator(".group").nth(group).getByRole("img").getAttribute("aria-label");
const headings = (table) => table.locator("thead th:not(.group, .status)").filter({ visible: true }).allInnerTexts();

/** @param {import("./harness.mjs").Node} node */
export async function layout(node) {
  const { page, show } = await openLarge(node);
  const cluster = await show("Healthy");
  await shows(page, ".overview", /64 of 64 groups writable\s+30 of 30 nodes[^]*1 node\s+Or the loss of 1 zone[^]*1.3 TiB free\s+512 GiB of hot data[^]*4 seconds old/);
  await shows(page, "#matrix .zone", "Zone eu-west-1a\nZone eu-west-1b\nZone eu-west-1c");
  assert.deepEqual([await marks(page, "leader"), await marks(page, "voter")], [64, 128]);
  assert.equal(await row(page, 101).getByRole("meter").getAttribute("aria-label"), "28% of the usable disk space");
  const matrix = page.getByRole("region", { name: "Nodes and groups" });
  const box = await matrix.evaluate((region) => ({ hidden: region.scrollWidth - region.clientWidth, height: region.clientHeight }));
  assert(box.hidden === 0 && box.height < 850, `the matrix does not fit the window: ${JSON.stringify(box)}`);
  assert.deepEqual(await headings(matrix), ["Node", "Hot data", "Free"]);
  await picture(page, "large-healthy");

  // What the user has opened stays open when the page is updated.
  await page.getByLabel("Show connections").check();
  await page.getByText("Group details").click();
  cluster.report.groups[7].backup_age_ms = 900_000;
  await shows(page, ".overview", /Backup\s+15 minutes old/);
  for (const group of cluster.report.groups) group.restorable_since_ms = Date.UTC(2026, 0, group.group === 7 ? 2 : 1);
  await shows(page, ".overview", "Restorable from 2026-01-02T00:00:00.000Z until 15 minutes ago");
  assert.deepEqual(await headings(matrix), ["Node", "Hot data", "Free", "Address", "Round-trip time"]);
  const groups = page.getByRole("table", { name: "Groups", exact: true });
  assert.deepEqual(await headings(groups), ["Group", "Leader", "Voters", "Hot data", "Local commit index"]);

  await show("Healthy", (cluster) => {
    Object.assign(cluster.node(101), { kind: "edge", zone: "<img src=x onerror=alert(1)>" });
    for (const group of cluster.status.groups) group.is_local = false;
    cluster.storage.groups = [];
    delete cluster.report.groups[0].backup_age_ms;
    cluster.report.placement.unsatisfied = ["too few zones"];
  });
  await shows(page, ".verdict", /Too few zones[^]*Backup\s+Not confirmed\s+In 1 group/);
  await shows(page, "#matrix", /Zone <img src=x onerror=alert\(1\)>\s+Node 101\s+this node, edge/);
  await page.getByText("Group details").click();
  assert.deepEqual(await headings(groups), ["Group", "Leader", "Voters", "Hot data"]);

  await show("Degraded", (cluster) => { cluster.report = { error: { message: "no leader" } }; });
  await shows(page, ".verdict", "Cannot list the nodes: no leader");
  assert.deepEqual([await marks(page, "leader"), await marks(page, "voter")], [0, 192]);
}

/** @param {import("./harness.mjs").Node} node */
export async function rebalancing(node) {
  const { page, show } = await openLarge(node);
  const move = (cluster) => {
    cluster.move(2, 103, 110, "ordered");
    cluster.move(21, 204, 209, "balance");
    cluster.report.operations = { 1: { do: "move", group: 2, from: 103, to: 110, state: "running", began_ms: Date.now(), changed_ms: Date.now() } };
  };
  await show("Rebalancing", move);
  await shows(page, ".verdict", /^Rebalancing\s+2 replicas are moving.\s+Availability/);
  assert.equal(await replica(page, 103, 2), "voter, moving out");
  assert.equal(await replica(page, 110, 2), "learner, moving in, lag 912");
  await shows(page, page.getByRole("table", { name: "Moves in progress" }), /Group 2\s+node 103\s+node 110\s+ordered\s+6 GiB of 8 GiB/);
  await shows(page, page.getByRole("table", { name: "Operations" }), "Move group 2 from node 103 to node 110");
  await picture(page, "large-rebalancing");
  await link(page, "Streams").click();
  await shows(page, "#health", "Rebalancing. 2 replicas are moving.");
  await link(page, "Details").click();

  // A move hides no fault, not even one of its target.
  await show("Degraded", (cluster) => { move(cluster); cluster.lag(19, 110); });
  await shows(page, ".verdict", "Node 110 has not caught up in group 19");
  assert.equal(await marks(page, "lagging"), 1);
  await show("Degraded", (cluster) => cluster.move(2, 103, 110, "repair"));
}

/** @param {import("./harness.mjs").Node} node */
export async function failures(node) {
  const { page, show } = await openLarge(node);
  await show("Degraded", (cluster) => cluster.kill(({ node }) => node === 205));
  await shows(page, ".verdict", /Node 205 is unreachable[^]*29 of 30 nodes[^]*Another failure may stop writes/);
  await shows(page, "#matrix .down", /^Node 205\s+unreachable\s*$/);
  assert.equal(await replica(page, 205, 4), "voter, unreachable");
  assert.equal(await marks(page, "dead"), await page.locator("#matrix .at-risk").count());
  await picture(page, "large-dead-node");

  await show("Degraded", (cluster) => cluster.kill(({ zone }) => zone === "eu-west-1b"));
  await shows(page, ".verdict li", /^Zone eu-west-1b is unreachable \(nodes 201, [\d, ]+ 210\)$/);
  await shows(page, "#matrix .zone", "Zone eu-west-1b 10 of 10 nodes unreachable");
  assert.equal(await marks(page, "dead"), 64);
  await picture(page, "large-dead-zone");

  await show("Partial outage", (cluster) => cluster.kill(({ node, zone }) => zone === "eu-west-1b" || node === 303));
  await shows(page, ".overview", "57 of 64 groups writable");
  assert.equal(await page.getByRole("img", { name: "accepts no writes" }).count(), 7);
  await picture(page, "large-outage");
}

/** @param {import("./harness.mjs").Node} node */
export async function readability(node) {
  const { page, show } = await openLarge(node);
  await show("Partial outage", (cluster) => {
    cluster.move(21, 204, 209, "balance");
    cluster.lag(19, 110);
    cluster.kill(({ node }) => node === 205 || node === 305);
  });
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    for (const width of [1200, 360]) {
      await page.setViewportSize({ width, height: 850 });
      await assertReadable(page, `the matrix, ${colorScheme}`);
      await picture(page, `large-${colorScheme}-${width}`);
    }
  }
  const matrix = page.getByRole("region", { name: "Nodes and groups" });
  await matrix.press("ArrowRight");
  await eventually(() => matrix.evaluate((region) => region.scrollLeft > 0));
}
