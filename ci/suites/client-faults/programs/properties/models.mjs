// The model of a chat gets its branch, repeats no finished step, and has given each answer its content and its ending.
import { isDeepStrictEqual } from "node:util";

import { TOOL } from "../chat/model.mjs";
import { branchOf, splitAttempts, turnsIn, withoutRetracted } from "../chat/stored.mjs";
import { overlapsReset } from "./calls.mjs";

const show = JSON.stringify;
const PERMANENT = ["cut", 400, 403];

/** Joining strings does not change it, so a beginning of the values gives a beginning of this. */
const flatten = (values) => values.map((value) => (typeof value === "string" ? value : show(value))).join("");

/** Whether a write of this attempt may have failed although its worker was alive. */
const isDisturbed = (history, { client, beganAt }) =>
  history.program.faults !== "none" || overlapsReset(history, { client, beganAt });

/** The messages of the model's chat. They are unknown for a question that has raced the deletion. */
const messagesOf = ({ program, chat }, model) =>
  (model.life === program.chat.lives.length - 1 ? chat.messages : model.stored);

const isSameQuestion = (one, other) => one.question === other.question && one.prompt === other.prompt;

/** Each call of the model with each later one for the same stored question. */
function* successiveAttempts(history) {
  const models = history.chat?.models ?? [];
  for (const later of models.filter((model) => messagesOf(history, model) && model.diedAt !== model.beganAt)) {
    for (const earlier of models.slice(0, later.number)) if (isSameQuestion(earlier, later)) yield [earlier, later];
  }
}

/** From this time on, the result of a tool or its mark is stored. Before it, a death or a fault repeats the tool. */
function securedAt(history, model, { returnedAt, reportedAt }) {
  return (isDisturbed(history, model) ? reportedAt : returnedAt ?? reportedAt) ?? Infinity;
}

function contentOfAnswer({ values, closeReason, finishReason }) {
  // The text of a failed answer may be a message of the application.
  const keepsText = closeReason !== "failed" || finishReason;
  const paragraphs = [""];
  for (const value of withoutRetracted(values)) {
    if (typeof value === "string" && keepsText) paragraphs.push(paragraphs.pop() + value);
    if (value.type === "tool-input-available") paragraphs.push(`[Tool call: ${TOOL} ${show(value.input)}]`, "");
    if (value.type === "tool-output-available") paragraphs.push(`[Tool result: ${TOOL} ${show(value.output)}]`, "");
  }
  const notice = closeReason === "cancelled" ? "[The user stopped this answer.]" : "[There was no answer.]";
  return paragraphs.filter(Boolean).join("\n\n") || notice;
}

function conversationOf(branch) {
  const isLast = (turn) => turn === branch.at(-1);
  const kept = branch.filter((turn) => isLast(turn) || turn.decisions || !turn.record?.rejected);
  return kept.flatMap((turn) => {
    const { decisions, prompt, record = { values: [] } } = turn;
    const content = decisions ? `[Tool call ${decisions[0].approved ? "approved" : "denied"}: ${TOOL}]` : prompt;
    const question = { role: "user", content };
    return isLast(turn) ? [question] : [question, { role: "assistant", content: contentOfAnswer(record) }];
  });
}

/** Whether the attempts of an answer give a cause for its record. */
function hasCause(history, { id, record }, attempts) {
  const { closeReason, finishReason, rejected } = record;
  const { last: values } = splitAttempts(record.values);
  const hasEnded = (ending) =>
    attempts.some((model) => model.ending === ending && flatten(model.values) === flatten(values));
  if (closeReason === "complete") return hasEnded("complete");
  if (closeReason === "cancelled") return history.calls.some(({ op, question }) => op === "stop" && question === id);
  if (closeReason !== "failed") return false;
  if (finishReason) return finishReason === "length" && hasEnded("cut");
  if (rejected) return record.values.length === 0 && hasEnded(400);
  const endsAfterTool = ({ tools, ending, diedAt }) =>
    tools.some(({ isProtected }) => !isProtected) && (diedAt || (ending !== "complete" && ending !== "cut"));
  // A model fails at most once, so only faults can use up the attempts, or lose the details of a failure.
  const mayHaveLost = history.program.faults !== "none" || attempts.some((model) => isDisturbed(history, model));
  return hasEnded(403) || (values.length > 0 && hasEnded(400)) || attempts.some(endsAfterTool) || mayHaveLost;
}

/** Each turn that has a record, with the calls of its model. */
function* answeredTurns({ chat }) {
  const turns = turnsIn(chat?.messages ?? []);
  for (const turn of turns.filter(({ record }) => record)) {
    const { prompt } = branchOf(turns, turn.id).findLast(({ decisions }) => !decisions);
    yield [turn, chat.models.filter((model) => isSameQuestion(model, { question: turn.id, prompt }))];
  }
}

export const MODEL_PROPERTIES = {
  *"chat-answers"(history) {
    for (const [turn, attempts] of answeredTurns(history)) {
      const { id, record } = turn;
      const output = flatten(splitAttempts(record.values).last);
      const hasAuthor = !output || attempts.some(({ values }) => flatten(values).startsWith(output));
      if (!hasAuthor) yield `no model has written the answer to ${id}: ${output}`;
      if (!hasCause(history, turn, attempts)) yield `the ending of ${id} has no cause: ${show(record)}`;
    }
  },

  /** A record has the protected tools of all its attempts, each once. */
  *"chat-earlier-tools"(history) {
    for (const [{ id, record }, attempts] of answeredTurns(history)) {
      const steps = attempts.flatMap((model) =>
        model.tools.filter(({ isProtected }) => isProtected).map((tool) => ({ model, ...tool })));
      const countOf = (result) => record.values.filter(({ output }) => output === result).length;
      const { earlier } = splitAttempts(record.values);
      for (let index = 0; index < earlier.length; index += 2) {
        const [call, { toolCallId, output } = {}] = earlier.slice(index, index + 2);
        const hasSource = steps.some(({ key, result }) => key === call.input && result === output);
        const isRight = hasSource && toolCallId === call.toolCallId && countOf(output) === 1;
        if (!isRight) yield `the answer to ${id} has the surplus tool ${show(call)}`;
      }
      // A stop may store the record before the worker has stored a tool's chunks.
      if (record.closeReason === "cancelled") continue;
      for (const { model, key, reportedAt } of steps) {
        const isStored = reportedAt && model.ending && !model.diedAt && !isDisturbed(history, model);
        const isKept = record.values.some(({ output }) => output?.startsWith(`${key} of `));
        if (isStored && !isKept) yield `the answer to ${id} lacks ${key} of model ${model.number}`;
      }
    }
  },

  *"chat-conversation"(history) {
    for (const model of history.chat?.models ?? []) {
      const stored = messagesOf(history, model);
      if (!stored) continue;
      const branch = branchOf(turnsIn(stored), model.question);
      const turns = branch.map(({ id, prompt, input = null, decisions = null }) => ({ id, prompt, input, decisions }));
      if (!isDeepStrictEqual(model.turns, turns)) yield `model ${model.number} got the turns ${show(model.turns)}`;
      const expected = conversationOf(branch);
      if (isDeepStrictEqual(model.messages, expected)) continue;
      yield `model ${model.number} got ${show(model.messages)} instead of ${show(expected)}`;
    }
  },

  *"no-repeated-tool"(history) {
    for (const [earlier, later] of successiveAttempts(history)) {
      for (const tool of earlier.tools.filter((each) => securedAt(history, earlier, each) < later.beganAt)) {
        const hasRun = later.tools.some(({ key, hasRun }) => key === tool.key && hasRun);
        if (hasRun) yield `model ${later.number} has repeated ${tool.key} of model ${earlier.number}`;
      }
    }
  },

  /** A step has the result of a run for its own question, and an idempotency key that only those runs share. */
  *"step-identity"(history) {
    const models = history.chat?.models ?? [];
    const steps = models.flatMap((model) =>
      model.tools.filter(({ isProtected }) => isProtected).map((tool) => ({ model, ...tool })));
    const runs = steps.filter(({ hasRun }) => hasRun);
    for (const { model, key, result, returnedAt, hasRun, idempotencyKey } of steps) {
      const isOwn = (run) => run.key === key && isSameQuestion(run.model, model);
      const hasSource = runs.some((run) => isOwn(run) && result === `${key} of model ${run.model.number}`);
      if (returnedAt && !hasSource) yield `once() has returned ${show(result)} to model ${model.number}`;
      const isComparable = (run) => hasRun && messagesOf(history, model) && messagesOf(history, run.model);
      const other = runs.find((run) => isComparable(run) && isOwn(run) !== (run.idempotencyKey === idempotencyKey));
      if (other) yield `the idempotency keys of ${key} conflict in models ${model.number} and ${other.model.number}`;
    }
  },

  /** Only the close of the buffer makes the error final. */
  *"no-attempt-after-permanent-error"(history) {
    for (const [earlier, later] of successiveAttempts(history)) {
      const mayLackClose = earlier.diedAt < later.beganAt || isDisturbed(history, earlier);
      const isFinal = PERMANENT.includes(earlier.ending) && earlier.endedAt < later.beganAt && !mayLackClose;
      if (isFinal) yield `model ${later.number} follows the ending ${earlier.ending} of model ${earlier.number}`;
    }
  },
};
