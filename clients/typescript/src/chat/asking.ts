// Stores questions and decisions, and stops their answers.
import { cancel } from "../cancel.js";
import { hasCode, HoldfastError } from "../error.js";
import type { Ending } from "../lifecycle.js";
import { incarnationOf } from "../message.js";
import { sendAlone } from "../write.js";
import { fold, storeRecord } from "./folding.js";
import { bufferOf, type Decision, earlyStopOf, isDecision, isId, newToken, problemOfId } from "./layout.js";
import type { Question } from "./layout.js";
import { type ChatCall, ChatLog, despiteDeletion } from "./log.js";
import { canonicalJson } from "./steps.js";
import { OpenCalls } from "./tool_calls.js";
import { loadTurns, storedTurnOf } from "./turns.js";
import { appendValue, callOf, SCRATCH_TTL_SECONDS } from "./writes.js";

/** An argument that no chat would accept. */
export class InvalidQuestion extends TypeError {}

export const conflict = (code: string, message: string) => new HoldfastError(code, message, { status: 409 });

function requireId(chat: string, id: unknown, token?: string): void {
  const problem = problemOfId(chat, id, token);
  if (problem) throw new InvalidQuestion(problem);
}

const contentOf = ({ prompt, input = prompt, parent }: Partial<Question>) => canonicalJson({ input, parent });

export async function ask(call: ChatCall, id: string, input: unknown, parent?: string | null): Promise<void> {
  const token = newToken(call.chat);
  requireId(call.chat, id, token);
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
    return appendValue(call, call.chat, { id, ...content, token }, { key: id, headers });
  };
  const { next, isDuplicate } = await (parent ? despiteDeletion(store) : store());
  if (!isDuplicate) return;
  // It may be trimmed, or deleted with its chat.
  const first = await despiteDeletion(async () => (await ChatLog.open(call, 0, next)).find(id));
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
export async function decide(call: ChatCall, parent: string, decisions: Decision[], input: unknown): Promise<Question> {
  requireId(call.chat, parent);
  const isValid = Array.isArray(decisions) && decisions.every(isDecision);
  if (!isValid || new Set(decisions.map(({ toolCallId }) => toolCallId)).size < decisions.length) {
    throw new InvalidQuestion("each decision needs a toolCallId of its own, and one of approved, output and errorText");
  }
  return despiteDeletion(async () => {
    const log = await ChatLog.open(call, 1);
    const asked = await log.find(parent);
    if (!asked) throw unknownParent(call, parent);
    const isContinuation = ({ question }: { question: Question }) => question.decisions && question.parent === parent;
    const turns = (await loadTurns(log, await log.branchOf(asked, 0))).map(storedTurnOf);
    for (;;) {
      const first = log.questions.find((other) => other.offset > asked.offset && isContinuation(other));
      if (first) return first.question;
      requireOpen(turns, decisions);
      // A position is unique in its chat, and unlike the parent's id it does not grow with each decision.
      const value = {
        id: `decision-${parseInt(asked.offset, 10)}`,
        parent,
        decisions,
        input,
        token: newToken(call.chat),
      };
      requireId(call.chat, value.id, value.token);
      await appendValue(call, call.chat, value, { headers: { "if-match": `"${log.next}"` } }).catch(
        (error: unknown) => {
          if (!hasCode(error, "precondition_failed")) throw error;
        },
      );
      await log.refresh();
    }
  });
}

function requireOpen(turns: ReturnType<typeof storedTurnOf>[], decisions: Decision[]): void {
  const { id, closeReason } = turns.at(-1)!;
  if (!closeReason) throw conflict("call_not_open", `the answer to ${id} has not ended`);
  const calls = OpenCalls.after(turns);
  const other = decisions.find((decision) => !calls.accepts(decision));
  if (other) {
    throw conflict("call_not_open", `the answer to ${id} does not wait for this decision on ${other.toolCallId}`);
  }
}

/**
 * A stop that finds no question leaves a stream for its worker, and looks again. The question is then either found, or
 * stored after that stream, for which its worker looks.
 */
export async function stop(call: ChatCall, id: string): Promise<Ending> {
  requireId(call.chat, id);
  const close = (stream: string, ttlSeconds?: number) =>
    cancel(call.transport, sendAlone(call.transport), stream, { ttlSeconds }, callOf(call));

  async function stopIfAsked(): Promise<Ending | undefined> {
    const log = await ChatLog.open(call, 1);
    const asked = await log.find(id);
    if (!asked) return undefined;
    const { outcome: earlier } = (await loadTurns(log, [asked]))[0]!;
    if (earlier) return { ...earlier, offset: log.next! };
    try {
      const ending = await close(bufferOf(call.chat, asked), asked.token ? SCRATCH_TTL_SECONDS : undefined);
      // No worker may be running. The one that gets the job removes the buffer.
      return asked.token ? { ...(await fold(log, asked)), offset: log.next! } : ending;
    } catch (error) {
      if (!hasCode(error, "stream_gone")) throw error;
      // The buffer was deleted while it had a fork, such as its substitute.
      const { outcome } = (await loadTurns(log, [asked]))[0]!;
      const ended = outcome ?? (await storeRecord(log, asked, { values: [], outcome: { closeReason: "cancelled" } }));
      return { ...ended, offset: log.next! };
    }
  }

  const ending = await despiteDeletion(stopIfAsked);
  if (ending) return ending;
  const early = await close(earlyStopOf(call.chat, id), SCRATCH_TTL_SECONDS);
  return (await despiteDeletion(stopIfAsked)) ?? early;
}
