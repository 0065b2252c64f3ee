// A chat has each question once, and its model and its readers see the turns that are stored.
import { isDeepStrictEqual } from "node:util";

import { LOSSY_CHAT } from "../losses.mjs";
import { describe } from "./calls.mjs";

export const CHAT_PROPERTIES = {
  *"chat-turns"({ program, calls, chat }) {
    if (!chat) return;
    const ids = (turns) => turns.map(({ id }) => id).sort();
    if (!isDeepStrictEqual(ids(chat.turns), ids(program.chat.questions))) yield `the chat has the questions ${ids(chat.turns)}`;
    for (const { id, text, outcome } of chat.turns) {
      const authors = chat.models.filter((model) => model.question === id && [model.text, model.retracted].some((all) => all?.startsWith(text)));
      const hasCause = {
        complete: authors.some((model) => model.isComplete && model.text === text),
        cancelled: calls.some(({ op, question }) => op === "stop" && question === id),
        // A model fails at most once, so only faults can use up the attempts.
        failed: program.faults !== "none",
      };
      if (!hasCause[outcome]) yield `the answer to ${id} has ended as ${outcome} without a cause`;
      if (text && authors.length === 0) yield `no model has written the answer to ${id}: ${JSON.stringify(text)}`;
    }
  },

  *"chat-conversation"({ chat }) {
    for (const { question, messages } of chat?.models ?? []) {
      const earlier = chat.turns.slice(0, chat.turns.findIndex(({ id }) => id === question));
      const usable = earlier.filter(({ text, outcome }) => text && outcome !== "failed");
      // The prompt of a question is its id.
      const expected = [...usable.flatMap(({ id, text }) => [["user", id], ["assistant", text]]), ["user", question]];
      const actual = messages.map(({ role, content }) => [role, content]);
      if (!isDeepStrictEqual(actual, expected)) yield `the model got ${JSON.stringify(actual)} for ${question}`;
    }
  },

  *"chat-reads"({ calls, chat }) {
    for (const turns of chat?.followed ?? []) {
      if (!isDeepStrictEqual(turns, chat.turns)) yield `a reader has assembled ${JSON.stringify(turns)}`;
    }
    for (const call of calls.filter(({ op, stream, error }) => op === "turns" && stream !== LOSSY_CHAT && !error)) {
      const isStored = (turn, index) => (turn.outcome ? isDeepStrictEqual(turn, chat.turns[index]) : turn.id === chat.turns[index]?.id);
      const asked = calls.filter(({ op, error, endedAt }) => op === "question" && !error && endedAt < call.beganAt);
      const hasAll = asked.every(({ question }) => call.result.some(({ id }) => id === question));
      if (!call.result.every(isStored) || !hasAll) yield `${describe(call)} has returned ${JSON.stringify(call.result)}`;
    }
  },

  /** No reader waits for ever at a trimmed question, takes a trimmed answer for a whole one, or misses the deletion of its chat. */
  *"chat-losses"({ calls, losses }) {
    if (!losses) return;
    const trimmed = { id: "trimmed", text: "", outcome: "failed" };
    const expected = [trimmed, "deleted", { id: "new", text: "whole", outcome: "complete" }];
    // A reader that starts again after the trim does not get the question.
    const hasResumed = calls.filter(({ op, stream }) => op === "events" && stream === LOSSY_CHAT).length > 1;
    if (!hasResumed || losses[0]?.id === "skipped") expected.unshift({ id: "skipped", text: "", outcome: "failed" });
    if (!isDeepStrictEqual(losses, expected)) yield `a reader has seen ${JSON.stringify(losses)}`;
    for (const call of calls.filter(({ op, stream, error }) => op === "turns" && stream === LOSSY_CHAT && !error)) {
      if (!isDeepStrictEqual(call.result[0], trimmed)) yield `${describe(call)} has returned ${JSON.stringify(call.result)}`;
    }
  },
};
