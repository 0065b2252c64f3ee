// Follows the parents of a question.
import type { Asked } from "./chat_layout.js";
import type { ChatLog } from "./chat_log.js";

/** The question, after at most this many earlier turns that it follows. Decisions do not count. */
export async function branchOf(log: ChatLog, asked: Asked, turns: number): Promise<Asked[]> {
  const branch = [asked];
  for (let remaining = turns; ;) {
    const { question, offset } = branch[0]!;
    if (!question.decisions) remaining--;
    if (remaining < 0 || question.parent === null) break;
    // Offsets sort as text.
    const isParent = (other: Asked) =>
      other.offset < offset && (question.parent ?? other.question.id) === other.question.id;
    const parent = await log.findLast(isParent);
    if (!parent) break;
    branch.unshift(parent);
  }
  // The answer that a decision continues may be trimmed.
  const first = branch.findIndex(({ question }) => !question.decisions);
  return first < 0 ? [asked] : branch.slice(first);
}
