// A chat has each question, record and decision once, its readers see what is stored, and nothing else remains of it.
import { isDeepStrictEqual } from "node:util";

import { APPROVAL_CALL } from "../chat/model.mjs";
import { textOf, turnsIn } from "../chat/stored.mjs";
import { LOSSY_CHAT } from "../losses.mjs";
import { describe } from "./calls.mjs";

const show = JSON.stringify;

/** The calls that have begun after the deletion, if there is one, and so concern the chat that is stored. */
function currentCalls({ calls }, op) {
  const deletedAt = Math.max(-Infinity, ...calls.filter((call) => call.op === "delete").map(({ endedAt }) => endedAt));
  return calls.filter((call) => call.op === op && call.stream !== LOSSY_CHAT && call.beganAt > deletedAt);
}

/** A stored turn as the drivers report it. */
const shown = ({ id, prompt, record }) => ({
  id,
  prompt,
  text: textOf(record?.values ?? []),
  outcome: record?.closeReason,
  finishReason: record?.finishReason ?? null,
});

const hasContent = ({ prompt, input = prompt, parent }, call) =>
  isDeepStrictEqual([input, parent], [call.input, call.parent]);

const awaitsDecision = ({ record }) => record?.closeReason === "complete" &&
  record.values.some(({ type, toolCallId }) => type === "tool-approval-request" && toolCallId === APPROVAL_CALL);

export const CHAT_PROPERTIES = {
  *"chat-questions"(history) {
    const { program, calls, chat } = history;
    if (!chat) return;
    const questions = turnsIn(chat.messages).filter(({ decisions }) => !decisions);
    const ids = (turns) => turns.map(({ id }) => id).sort();
    const expected = ids(program.chat.lives.at(-1).questions);
    if (!isDeepStrictEqual(ids(questions), expected)) yield `the chat has the questions ${ids(questions)}`;
    for (const turn of questions) {
      const isAsked = calls.some((call) => call.question === turn.id && hasContent(turn, call));
      if (!isAsked) yield `no call has asked ${show(turn)}`;
    }
    for (const call of currentCalls(history, "question")) {
      const isStored = questions.some((turn) => turn.id === call.question && hasContent(turn, call));
      const isWrong = call.error ? call.error.code === "parent_not_found" : !isStored;
      if (isWrong || (isStored && call.error?.code === "question_exists")) {
        yield `${describe(call)} has ended with ${call.error?.code ?? "success"}`;
      }
    }
  },

  *"chat-records"({ chat }) {
    if (!chat) return;
    const turns = turnsIn(chat.messages);
    for (const { id, record } of turns) if (!record) yield `${id} has no record`;
    for (const message of chat.messages.filter(({ answer }) => answer)) {
      if (!turns.some(({ record }) => record === message)) yield `the chat has the surplus record ${show(message)}`;
    }
  },

  *"chat-decisions"(history) {
    const turns = turnsIn(history.chat?.messages ?? []);
    const continuationsOf = (id) => turns.filter(({ decisions, parent }) => decisions && parent === id);
    for (const turn of turns) {
      const { length } = continuationsOf(turn.id);
      if (length > (awaitsDecision(turn) ? 1 : 0)) yield `the answer to ${turn.id} has ${length} decisions`;
    }
    for (const call of currentCalls(history, "decide")) {
      const [first] = continuationsOf(call.question);
      const counts = isDeepStrictEqual(first?.decisions, call.decisions);
      const isRight = {
        success: counts && call.result === first.id,
        already_decided: first !== undefined && !counts,
        call_not_open: !turns.some((turn) => turn.id === call.question && awaitsDecision(turn)),
        parent_not_found: false,
      };
      const end = call.error ? call.error.code : "success";
      if (isRight[end] === false) yield `${describe(call)} has ended with ${end}, and the chat has ${show(first)}`;
    }
  },

  *"chat-reads"(history) {
    const { chat } = history;
    if (!chat) return;
    const stored = turnsIn(chat.messages).map(shown);
    for (const { turns } of chat.readers) {
      if (!isDeepStrictEqual(turns, stored)) yield `a reader has assembled ${show(turns)} instead of ${show(stored)}`;
    }
    const isStored = (turn, index) =>
      (turn.outcome ? isDeepStrictEqual(turn, stored[index]) : turn.id === stored[index]?.id);
    for (const call of currentCalls(history, "turns").filter(({ error }) => !error)) {
      const asked = currentCalls(history, "question").filter(({ error, endedAt }) => !error && endedAt < call.beganAt);
      const hasAll = asked.every(({ question }) => call.result.some(({ id }) => id === question));
      if (!call.result.every(isStored) || !hasAll) yield `${describe(call)} has returned ${show(call.result)}`;
    }
    for (const call of currentCalls(history, "stop").filter(({ error }) => !error)) {
      const { outcome } = stored.find(({ id }) => id === call.question) ?? {};
      if (call.result !== outcome) yield `${describe(call)} has returned ${call.result}, but the answer is ${outcome}`;
    }
  },

  /** Each text names its model, so this also covers what readers have seen before a deletion, or of an open answer. */
  *"chat-succession"({ calls, chat }) {
    if (!chat) return;
    const reads = calls.filter(({ op, stream, result }) => op === "turns" && stream !== LOSSY_CHAT && result);
    const seen = [
      ...turnsIn(chat.messages).map(shown),
      ...chat.readers.flatMap(({ turns, discarded }) => [...turns, ...discarded]),
      ...reads.flatMap(({ result }) => result),
    ];
    for (const { id, prompt, text } of seen) {
      const authors = [...text.matchAll(/\[(\d+)\.\d+\]/g)].map(([, number]) => chat.models[number]);
      // A decision has no prompt.
      const other = authors.find((model) => model.question !== id || (prompt && model.prompt !== prompt));
      if (other) yield `${id} (${prompt}) has the answer to ${other.question} (${other.prompt})`;
    }
  },

  /** A job is acknowledged after the removal, so only a stream without a job, or one created later, can remain. */
  *"chat-cleanup"({ program, calls, chat }) {
    const turns = turnsIn(chat?.messages ?? []);
    for (const { name, incarnation, hasTtl } of chat?.scratch ?? []) {
      const [id, token] = name.split(".");
      const turn = turns.find((each) => each.token === token);
      const isStopped = calls.some(({ op, question }) => op === "stop" && question === id);
      const isOfDeletedChat = !turn && token !== "stop" && program.chat.deletion !== undefined;
      const mayBeLate = (isStopped || program.faults !== "none") && turn?.record?.attempt !== incarnation;
      if (!isOfDeletedChat && !mayBeLate) yield `${name} remains`;
      else if (!hasTtl) yield `${name} remains without a TTL`;
    }
  },

  /** No reader waits for ever at a trimmed question, takes a trimmed answer for a whole one, or misses a deletion. */
  *"chat-losses"({ calls, losses }) {
    if (!losses) return;
    const trimmed = { id: "trimmed", text: "", outcome: "failed" };
    const expected = [trimmed, "deleted", { id: "new", text: "whole", outcome: "complete" }];
    // A reader that starts again after the trim does not get the question.
    const hasResumed = calls.filter(({ op, stream }) => op === "events" && stream === LOSSY_CHAT).length > 1;
    if (!hasResumed || losses[0]?.id === "skipped") expected.unshift({ id: "skipped", text: "", outcome: "failed" });
    if (!isDeepStrictEqual(losses, expected)) yield `a reader has seen ${show(losses)}`;
    for (const call of calls.filter(({ op, stream, error }) => op === "turns" && stream === LOSSY_CHAT && !error)) {
      const { id, text, outcome } = call.result[0] ?? {};
      if (!isDeepStrictEqual({ id, text, outcome }, trimmed)) yield `${describe(call)} returned ${show(call.result)}`;
    }
  },
};
