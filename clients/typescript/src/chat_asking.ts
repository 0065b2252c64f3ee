// Stores questions and decisions.
import { hasCode, HoldfastError, isAnonymousDenial } from "./error.js";
import { incarnationOf } from "./message.js";
import { branchOf } from "./chat_branch.js";
import { type Decision, isDecision, isId, newToken, problemOfId, type Question } from "./chat_layout.js";
import { type ChatCall, ChatLog, despiteDeletion } from "./chat_log.js";
import { canonicalJson } from "./chat_steps.js";
import { OpenCalls } from "./chat_tool_calls.js";
import { loadTurns, type StoredTurn, storedTurnOf } from "./chat_turns.js";
import { appendValue } from "./chat_writes.js";

/** An argument that no chat would accept. */
export class InvalidQuestion extends TypeError {}

export const conflict = (code: string, message: string) => new HoldfastError(code, message, { status: 409 });

export function requireId(chat: string, id: unknown, token?: string): void {
  const problem = problemOfId(chat, id, token);
  if (problem) throw new InvalidQuestion(problem);
}

const contentOf = ({ prompt, input = prompt, parent }: Partial<Question>) => canonicalJson({ input, parent });

export async function ask(call: ChatCall, id: string, input: unknown, parent?: string | null): Promise<void> {
  const token = newToken(call.chat);
  requireId(call.chat, id, token);
  if (/^decision-\d+$/.test(id)) throw new InvalidQuestion(`the id ${id} is reserved for a decision`);
  if (JSON.stringify(input) === undefined) throw new InvalidQuestion(`the input must be JSON, not ${typeof input}`);
  if (parent !== undefined && parent !== null && !isId(parent)) {
    throw new InvalidQuestion(`parent must be the id of a question or null, not ${JSON.stringify(parent)}`);
  }
  const content = typeof input === "string" ? { prompt: input, parent } : { input, parent };
  const store = async () => {
    // The incarnation keeps a question from following a turn of a deleted chat.
    const headers = parent
      ? { "stream-incarnation": await incarnationWith(call, parent) }
      : { "stream-create": "true" };
    return appendValue(call, call.chat, { id, ...content, token }, { key: id, headers }).catch((error: unknown) => {
      // The name is taken, as for a creation.
      throw hasCode(error, "stream_gone") ? conflict(error.code, `${call.chat} is deleted, and has forks`) : error;
    });
  };
  const { next, isDuplicate } = await (parent ? despiteDeletion(store) : store());
  if (!isDuplicate) return;
  // It may be trimmed, or deleted with its chat.
  const first = await despiteDeletion(async () => (await ChatLog.open(call, 0, next)).find(id)).catch(
    (error: unknown) => {
      // A client that may only append cannot compare them.
      if (!hasCode(error, "forbidden") && !isAnonymousDenial(error)) throw error;
    },
  );
  if (first && contentOf(first.question) !== contentOf(content)) {
    throw conflict("question_exists", `${call.chat} has another question with the id ${id}; use a new id`);
  }
}

async function incarnationWith(call: ChatCall, parent: string): Promise<string> {
  const log = await ChatLog.open(call, 0);
  const isKnown = (await log.find(parent)) || log.isTrimmed;
  if (!isKnown) throw unknownParent(call, parent);
  return incarnationOf(log.next!);
}

function unknownParent({ chat }: ChatCall, parent: string): HoldfastError {
  return conflict("parent_not_found", `${chat} has no question with the id ${parent}; it may have been deleted`);
}

/** Continues the answer to `parent`, unless that has happened. Returns the question that does so. */
export async function decide(call: ChatCall, parent: string, given: Decision[], input: unknown): Promise<Question> {
  requireId(call.chat, parent);
  // Readers would skip a decision whose output has no JSON.
  const decisions: unknown = JSON.parse(JSON.stringify(given) ?? "null");
  const isValid = Array.isArray(decisions) && decisions.every(isDecision);
  if (!isValid || new Set(decisions.map(({ toolCallId }) => toolCallId)).size < decisions.length) {
    throw new InvalidQuestion("each decision needs a toolCallId of its own, and one of approved, output and errorText");
  }
  return despiteDeletion(async () => {
    const log = await ChatLog.open(call, 1);
    const asked = await log.find(parent);
    if (!asked) throw unknownParent(call, parent);
    const isContinuation = ({ question }: { question: Question }) => question.decisions && question.parent === parent;
    const turns = (await loadTurns(log, await branchOf(log, asked, 0))).map(storedTurnOf);
    for (;;) {
      const first = log.questions.find((other) => other.offset > asked.offset && isContinuation(other));
      if (first) return first.question;
      // The first decision may be trimmed too.
      if (log.hasLost(asked)) throw unknownParent(call, parent);
      requireOpen(turns, decisions);
      // A position is unique in its chat, and unlike the parent's id it does not grow with each decision.
      const continuation = { id: `decision-${parseInt(asked.offset, 10)}`, parent, decisions, input };
      const token = newToken(call.chat);
      requireId(call.chat, continuation.id, token);
      try {
        await appendValue(call, call.chat, { ...continuation, token }, { headers: { "if-match": `"${log.next}"` } });
        return { ...continuation, prompt: "" };
      } catch (error) {
        if (!hasCode(error, "precondition_failed")) throw error;
      }
      await log.refresh();
    }
  });
}

function requireOpen(turns: StoredTurn[], decisions: Decision[]): void {
  const { id, closeReason } = turns.at(-1)!;
  if (!closeReason) throw conflict("call_not_open", `the answer to ${id} has not ended`);
  const calls = OpenCalls.after(turns);
  const other = decisions.find((decision) => !calls.accepts(decision));
  if (other) {
    throw conflict("call_not_open", `the answer to ${id} does not wait for this decision on ${other.toolCallId}`);
  }
}
