// The checker accepts correct histories, and each property rejects the defects that it exists for.
import assert from "node:assert/strict";
import { test } from "node:test";

import { check, PROPERTIES } from "./checker.mjs";

const values = (...ids) => ids.map((id) => ({ id }));
const append = (id, beganAt, rest) => ({ stream: "room", value: { id }, beganAt, ...rest });
const call = (op, stream, beganAt, rest) => ({ op, client: "a", stream, beganAt, endedAt: beganAt + 5, ...rest });
const model = (text, ending, startedAt = 1) => ({ text, ending, startedAt, isReleased: true });
const attempt = (number, rest) => call("respond", "retried", 10 * number, { job: 0, attempt: number, generation: number, maxAttempts: 3, ...rest });
const update = (values, outcome) => ({ at: 25, type: "messages", values, outcome });
const reader = (stream, updates, last) => ({ call: "loop", stream, beganAt: 15, updates, last });

/** Calls and readers have names here, so that the cases can refer to them. */
const correct = () => ({
  program: { faults: "none", rooms: ["room"], questions: [{ stream: "plain" }, { stream: "retried", maxAttempts: 3 }, { stream: "stopped" }] },
  streams: {
    room: { values: values(0, 1, "key", 3), outcome: "complete" },
    plain: { values: [..."ab"], outcome: "complete" },
    retried: { values: [..."xy"], outcome: "complete" },
    stopped: { values: [], outcome: "cancelled" },
  },
  leftOpen: [],
  appends: [
    append(0, 1, { call: "writer", resolvedAt: 5 }),
    append(1, 2, { call: "writer", resolvedAt: 5 }),
    append("key", 20, { resolvedAt: 30 }),
    append(3, 40, { resolvedAt: 45 }),
    append("key", 50, { resolvedAt: 55 }),
  ],
  calls: {
    writer: call("write", "room", 1),
    read: call("read", "room", 18, { result: values(0, 1) }),
    owner: call("respond", "plain", 1, { model: model("ab", "complete"), result: "complete" }),
    duplicate: call("respond", "plain", 2, { error: { code: "stream_exists" } }),
    first: attempt(1, { model: model("uv", "error", 11), error: {} }),
    second: attempt(2, { model: model("xy", "complete", 21), result: "complete" }),
    stop: call("cancel", "stopped", 1, { create: true, result: "cancelled" }),
    queued: call("respond", "stopped", 10, { result: "cancelled" }),
  },
  readers: {
    whole: reader("room", [update(values(0, 1)), update(values("key", 3), "complete")]),
    tail: reader("room", [update(values(1, "key", 3), "complete")], 1),
    answer: reader("retried", [update(["u"]), { type: "deleted" }, update(["xy"], "complete")]),
  },
});

function checkAfter(change) {
  const history = correct();
  change(history);
  const calls = Object.entries(history.calls).map(([label, fields]) => ({ label, ...fields }));
  return check({ ...history, calls, readers: Object.values(history.readers) });
}

/** Adds a correct chat with two turns, and returns its record. */
function addChat(h) {
  const turns = () => [{ id: "q0", text: "ab", outcome: "complete" }, { id: "q1", text: "c", outcome: "cancelled" }];
  const user = (content) => ({ role: "user", content });
  const models = [
    { question: "q0", messages: [user("q0")], text: "ab", isComplete: true },
    { question: "q1", messages: [user("q0"), { role: "assistant", content: "ab" }, user("q1")], text: "cd" },
  ];
  h.program.chat = { questions: [{ id: "q0" }, { id: "q1" }] };
  h.calls.ask = call("question", "chat", 1, { question: "q1" });
  h.calls.turns = call("turns", "chat", 10, { result: [turns()[0], { id: "q1", text: "", outcome: null }] });
  h.calls.chatStop = call("stop", "chat", 20, { question: "q1" });
  const trimmed = () => ({ id: "trimmed", text: "", outcome: "failed" });
  h.calls.lossyTurns = call("turns", "lossy", 10, { result: [trimmed()] });
  h.losses = [{ ...trimmed(), id: "skipped" }, trimmed(), "deleted", { id: "new", text: "whole", outcome: "complete" }];
  h.chat = { models, followed: [turns()], turns: turns() };
  return h.chat;
}

/** Ends the plain response in another way. */
function endPlain(h, outcome, fields) {
  h.streams.plain.outcome = outcome;
  Object.assign(h.calls.owner, { result: outcome, ...fields });
}

function leaveOpen(h, faults) {
  endPlain(h, "abandoned", { abortedAt: 3 });
  h.leftOpen.push("plain");
  h.program.faults = faults;
}

function resetDuringWrite(h, client) {
  h.calls.reset = call("reset", undefined, 2, { client });
  h.calls.writer.error = { code: "user_changed" };
}

/** Two attempts with a limit of one, of which the server has counted neither. */
function exceedLimit(h) {
  h.program.questions[1].maxAttempts = 1;
  h.calls.second.attempt = 1;
}

const LEGITIMATE = {
  "a chat": addChat,
  "an error of a dead worker": (h) => Object.assign(h.calls.writer, { hasDied: true, error: { code: "client_dead" } }),
  "an attempt after a shutdown": (h) => {
    exceedLimit(h);
    h.calls.pool = call("work", undefined, 1, { abortedAt: 12 });
    h.calls.first.pool = "pool";
  },
  "an attempt after a death that may have followed a discard": (h) => {
    exceedLimit(h);
    h.calls.dead = attempt(1, { beganAt: 16, endedAt: 18, hasDied: true, error: {} });
  },
  "a failure after attempts that the server has not counted": (h) => {
    h.program.questions[1].maxAttempts = 2;
    h.calls.second.attempt = 1;
    h.streams.retried.outcome = h.calls.second.result = h.readers.answer.updates[2].outcome = "failed";
  },
  "the correct history": () => {},
  "a start after a concurrent append": (h) => h.readers.tail.updates[0].values.shift(),
  "a read with a concurrent append": (h) => h.calls.read.result.push({ id: "key" }),
  "an aborted loop": (h) => Object.assign(h.readers.whole, { mayEndEarly: true }).updates.pop(),
  "a stored append with an unknown outcome": (h) => (h.appends[3] = append(3, 40, { error: { code: "outcome_unknown" } })),
  "the owner's abort": (h) => endPlain(h, "cancelled", { abortedAt: 3 }),
  "the owner's deadline": (h) => endPlain(h, "abandoned", { deadlineMs: 2 }),
  "an abort in an outage": (h) => leaveOpen(h, "proxy"),
  "a write of the previous user": (h) => resetDuringWrite(h, "a"),
  "a failed last attempt": (h) => {
    h.program.questions[1].maxAttempts = 2;
    h.streams.retried.outcome = h.calls.second.result = h.readers.answer.updates[2].outcome = "failed";
  },
};

const DEFECTS = {
  "call-termination": {
    "a hang": (h) => delete h.calls.writer.endedAt,
    "a model that keeps running": (h) => delete h.calls.owner.model.isReleased,
  },
  "no-unexpected-error": {
    "an error without a fault": (h) => (h.calls.read.error = { code: "unreachable" }),
    "an error long before the deadline": (h) => Object.assign(h.calls.read, { deadlineMs: 900, error: {} }),
    "a writer that gives up in an outage": (h) => {
      h.program.faults = "nodes";
      h.appends[1].error = { code: "outcome_unknown" };
    },
    "the reset of another client": (h) => resetDuringWrite(h, "b"),
    "a retried job that cannot answer": (h) => (h.calls.second = attempt(2, { error: { code: "stream_exists" } })),
    "a queued question that cannot be stopped": (h) => (h.calls.stop.error = { code: "stream_not_found" }),
  },
  "at-most-once-appends": {
    "a key that is stored twice": (h) => h.streams.room.values.push({ id: "key" }),
    "an invented message": (h) => h.streams.room.values.push({ id: 9 }),
    "a rejected append that is stored": (h) => (h.appends[3].error = { code: "user_changed" }),
  },
  "no-lost-append": { "a lost append": (h) => h.streams.room.values.pop() },
  "writer-order": {
    "a reordering": (h) => h.streams.room.values.reverse(),
    "a gap": (h) => h.streams.room.values.shift(),
  },
  "reader-range": {
    "an omitted beginning": (h) => h.readers.whole.updates.shift(),
    "a gap": (h) => h.readers.whole.updates[0].values.pop(),
    "an omitted end": (h) => h.readers.whole.updates[1].values.pop(),
    "a repeat": (h) => h.readers.whole.updates[0].values.push({ id: 1 }),
    "too early a start": (h) => h.readers.tail.updates[0].values.unshift({ id: 0 }),
    "too late a start": (h) => h.readers.tail.updates[0].values.splice(0, 2),
    "an invented trim": (h) => h.readers.whole.updates.unshift({ at: 20, type: "trimmed" }),
  },
  "read-range": {
    "a stale result": (h) => h.calls.read.result.pop(),
    "an ignored limit": (h) => (h.calls.read.last = 1),
  },
  "justified-ending": {
    "a truncated answer": (h) => h.streams.plain.values.pop(),
    "a model error that ends as complete": (h) => (h.calls.owner.model.ending = "error"),
    "a failure before the last attempt": (h) => (h.streams.retried.outcome = "failed"),
    "a superseded last attempt that closes the stream": (h) => {
      h.calls.first.attempt = 3;
      h.streams.retried.outcome = "failed";
    },
    "an abandoned attempt": (h) => (h.streams.retried.outcome = "abandoned"),
    "an acknowledged job without an answer": (h) => h.leftOpen.push("retried"),
    "an abort that closes nothing": (h) => leaveOpen(h, "none"),
    "a deadline that looks like a stop": (h) => endPlain(h, "cancelled", { deadlineMs: 2 }),
    "a duplicate that ends the running response": (h) => {
      endPlain(h, "cancelled");
      h.calls.duplicate.abortedAt = 3;
    },
  },
  "agreed-ending": {
    "a stop that is not final": (h) => (h.calls.stop.stream = "retried"),
    "a reader with another ending": (h) => (h.readers.answer.updates[2].outcome = "failed"),
    "a loop that ends early": (h) => h.readers.answer.updates.pop(),
  },
  "single-author": {
    "a duplicate that calls the model": (h) => (h.calls.duplicate.model = model("")),
    "mixed attempts": (h) => h.streams.retried.values.push("v"),
    "a superseded attempt that wins": (h) => (h.streams.retried.values = [..."uv"]),
  },
  "no-needless-model-call": {
    "a call after a stop": (h) => (h.calls.queued.model = model("")),
    "a call beyond the last attempt": (h) => ([h.calls.first.attempt, h.calls.second.attempt] = [3, 4]),
  },
  "attempt-limit": {
    "an attempt that only the server would count": exceedLimit,
    "a count that a death loses without a discard": (h) => {
      exceedLimit(h);
      h.calls.first.model.text = "";
      h.calls.dead = attempt(1, { beganAt: 16, endedAt: 18, hasDied: true, error: {} });
    },
  },
  "answer-reads": {
    "output that is not discarded": (h) => h.readers.answer.updates.splice(1, 1),
    "an incomplete answer": (h) => (h.readers.answer.updates[2].values = ["x"]),
    "a gap in discarded output": (h) => (h.readers.answer.updates[0].values = ["v"]),
    "a discard without attempts": (h) => (h.readers.plain = reader("plain", [{ type: "deleted" }, update(["ab"], "complete")])),
  },
  "chat-turns": {
    "a question that is stored twice": (h) => addChat(h).turns.push(h.chat.turns[0]),
    "a truncated answer": (h) => (addChat(h).turns[0].text = "a"),
    "a stop of the wrong question": (h) => (addChat(h).turns[0].outcome = "cancelled"),
    "a failure without faults": (h) => (addChat(h).turns[0].outcome = "failed"),
    "text of no model": (h) => (addChat(h).turns[1].text = "d"),
  },
  "chat-conversation": {
    "a missing turn": (h) => addChat(h).models[1].messages.splice(0, 2),
  },
  "chat-reads": {
    "a reader that skips a turn": (h) => addChat(h).followed[0].shift(),
    "a read that misses a question": (h) => addChat(h) && h.calls.turns.result.pop(),
    "a read of an incomplete answer": (h) => addChat(h) && (h.calls.turns.result[0].text = "a"),
  },
  "chat-losses": {
    "a trimmed answer that is followed as complete": (h) => addChat(h) && (h.losses[1].outcome = "complete"),
    "a trimmed question without an ending": (h) => addChat(h) && h.losses.shift(),
    "a read of the rest of an answer": (h) => addChat(h) && (h.calls.lossyTurns.result[0].text = "delete it."),
    "a deletion that is not reported": (h) => addChat(h) && h.losses.splice(2, 1),
  },
};

for (const [name, change] of Object.entries(LEGITIMATE)) test(`${name} passes`, () => assert.deepEqual(checkAfter(change), []));
test("every property has a defect", () => assert.deepEqual(Object.keys(DEFECTS), Object.keys(PROPERTIES)));

for (const [property, defects] of Object.entries(DEFECTS)) {
  for (const [defect, plant] of Object.entries(defects)) {
    test(`${property} finds ${defect}`, () => assert.match(checkAfter(plant).join("\n"), new RegExp(`^${property}: `, "m")));
  }
}
