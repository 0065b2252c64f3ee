// Separates the faults in `/cluster/nodes` from planned changes, which the node also lists as problems.
import { counted } from "./page.js";

const UNREACHABLE = /^node \d+ is unreachable$/;

/**
 * The problems that no planned change explains, the most severe first. Unreachable nodes are combined into one problem.
 * @param {object} cluster The body of `/cluster/nodes`.
 * @returns {string[]}
 */
export function problemsOf(cluster) {
  const faults = cluster.problems.filter((problem) => !isPlanned(problem, cluster));
  const combined = faults.map((problem) => (UNREACHABLE.test(problem) ? unreachable(cluster.nodes) : problem));
  return [...new Set(combined)];
}

/**
 * The changes of placement or membership that are in progress, if any.
 * @param {object} cluster The body of `/cluster/nodes`.
 * @returns {string | undefined}
 */
export function activityOf({ placement, groups }) {
  const moves = placement?.moves.length;
  if (moves) return `${counted(moves, "replica")} ${moves === 1 ? "is" : "are"} moving`;
  const changing = groups.filter(({ as_wanted }) => !as_wanted).length;
  if (changing) return `the membership of ${counted(changing, "group")} is changing`;
  return placement?.placed && !placement.balanced ? "replica moves are pending" : undefined;
}

/** A membership change is planned unless it repairs a group, and so is the lag of the replicas that it adds. */
function isPlanned(problem, { placement, groups }) {
  const moves = placement?.moves ?? [];
  if (moves.some(({ reason }) => reason === "repair")) return false;
  if (problem.startsWith("the membership change of ")) return true;
  const lagging = Number(problem.match(/^node (\d+) has not caught up /)?.[1]);
  const isNew = ({ group, as_wanted }, { node, voter }) =>
    (!voter && !as_wanted) || moves.some((move) => move.group === group && move.to === node);
  return lagging > 0 && groups.every((group) =>
    group.members.every((member) => member.node !== lagging || !member.lag || isNew(group, member)));
}

function unreachable(nodes) {
  const down = nodes.filter(({ reachable }) => !reachable);
  const numbers = down.map(({ node }) => node).join(", ");
  if (down.length === 1) return `node ${numbers} is unreachable`;
  const [{ zone }] = down;
  const isZone = zone && nodes.every((node) => (node.zone === zone) === !node.reachable);
  return isZone ? `zone ${zone} is unreachable (nodes ${numbers})` : `nodes ${numbers} are unreachable`;
}
