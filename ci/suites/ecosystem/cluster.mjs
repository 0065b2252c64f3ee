// The cluster that ci/suites/ecosystem/run has started: three storage nodes, and an edge node that is never killed.
import { setTimeout as sleep } from "node:timers/promises";
import { Server } from "./client.mjs";

const urls = process.env.TEST_SERVER_URLS.split(" ");
export const storageUrls = urls.slice(0, -1);
export const edgeUrl = urls.at(-1);

/** Polls until `probe` returns a truthy value, and returns it. */
export async function until(what, probe) {
  for (const deadline = Date.now() + 60_000; Date.now() < deadline; await sleep(50)) {
    const result = await probe();
    if (result) return result;
  }
  throw new Error(`timed out waiting for ${what}`);
}

/** Waits until the cluster tolerates the loss of a node, and returns its groups. */
function redundantGroups() {
  return until("a cluster that tolerates a failure", async () => {
    const report = await (await fetch(`${edgeUrl}/cluster/nodes`)).json();
    return report.healthy && report.tolerated_failures === 1 && report.groups;
  });
}

/** Calls `round(killLeader, group)` for each Raft group, so that the leader of every stream and subscription is killed once. */
export async function forEachGroup(round) {
  for (const group of (await redundantGroups()).keys()) {
    let leader;
    await round(async () => {
      leader = new Server(`node${(await redundantGroups())[group].leader}`);
      await leader.kill();
    }, group);
    await leader.start();
    await leader.ready();
    await redundantGroups();
  }
}
