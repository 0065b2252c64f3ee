// The title of a chat.
import type { ChatLog } from "./chat_log.js";

const TITLE_CHARACTERS = 100;

/** The last one that was stored, or else the beginning of the first text. */
export async function titleOf(log: ChatLog): Promise<string> {
  await log.extendUntil(() => log.title !== undefined);
  if (log.title) return log.title;
  const prompt = log.questions.find(({ question }) => question.prompt.trim())?.question.prompt ?? "";
  // A character has at most two units.
  const beginning = prompt
    .trim()
    .replace(/\s+/g, " ")
    .slice(0, 2 * TITLE_CHARACTERS);
  return [...beginning].slice(0, TITLE_CHARACTERS).join("");
}
