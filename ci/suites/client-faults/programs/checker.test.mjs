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

const DECISIONS = [{ toolCallId: "approval", approved: true }];

/**
 * Adds a correct chat, and returns its record. The answer to q0 takes two attempts, calls a protected tool and asks for
 * an approval. q1 is a new root, and is stopped.
 */
function addChat(h) {
  const input = (id) => ({ type: "tool-input-available", toolCallId: id, toolName: "order", input: id });
  const ordered = () => [input("k"), { type: "tool-output-available", toolCallId: "k", output: "k of model 0" }];
  const request = { type: "tool-approval-request", toolCallId: "approval" };
  const answer = () => [...ordered(), "[1.1]", input("approval"), request];
  const tool = (at) => ({ key: "k", isProtected: true, result: "k of model 0", returnedAt: at, reportedAt: at + 1 });
  const user = (content) => ({ role: "user", content });
  const turn = (id, prompt, fields) => ({ id, prompt, input: null, decisions: null, ...fields });
  const model = (number, question, prompt, fields) => ({
    number, question, prompt, life: 0, client: "a", beganAt: 10 * number, endedAt: 10 * number + 5, tools: [],
    messages: [user(prompt)], turns: [turn(question, prompt)], ...fields,
  });
  const content = [
    '[Tool call: order "k"]', '[Tool result: order "k of model 0"]', "[1.1]", '[Tool call: order "approval"]',
  ].join("\n\n");
  const run = { ...tool(1), hasRun: true, idempotencyKey: "x" };
  const models = [
    model(0, "q0", "first", { values: ordered(), tools: [run], ending: "error" }),
    model(1, "q0", "first", { values: answer(), tools: [tool(11)], ending: "complete" }),
    model(2, "d", "first", {
      messages: [user("first"), { role: "assistant", content }, user("[Tool call approved: order]")],
      turns: [turn("q0", "first"), turn("d", "", { decisions: DECISIONS })],
      values: ["[2.0]"],
      ending: "complete",
    }),
    model(3, "q1", "second", {
      turns: [turn("q1", "second", { input: { text: "second" } })],
      values: ["[3.0]", "[3.1]"],
    }),
  ];
  const messages = [
    { id: "q0", prompt: "first", token: "t0" },
    { answer: "q0", token: "t0", closeReason: "complete", attempt: "1", values: answer() },
    { id: "d", parent: "q0", decisions: DECISIONS, token: "t1" },
    { answer: "d", token: "t1", closeReason: "complete", values: ["[2.0]"] },
    { id: "q1", input: { text: "second" }, parent: null, token: "t2" },
    { answer: "q1", token: "t2", closeReason: "cancelled", attempt: "3", values: ["[3.0]"] },
  ];
  const turns = () => [
    ["q0", "first", "[1.1]", "complete"], ["d", "", "[2.0]", "complete"], ["q1", "second", "[3.0]", "cancelled"],
  ].map(([id, prompt, text, outcome]) => ({ id, prompt, text, outcome, finishReason: null }));
  const trimmed = () => ({ id: "trimmed", text: "", outcome: "failed" });
  const denial = [{ toolCallId: "approval", approved: false }];
  h.program.chat = { lives: [{ questions: [{ id: "q0" }, { id: "q1" }] }] };
  Object.assign(h.calls, {
    ask: call("question", "chat", 1, { question: "q0", input: "first" }),
    rival: call("question", "chat", 1, { question: "q0", input: "other", error: { code: "question_exists" } }),
    edit: call("question", "chat", 25, { question: "q1", input: { text: "second" }, parent: null }),
    approve: call("decide", "chat", 18, { question: "q0", decisions: DECISIONS, result: "d" }),
    deny: call("decide", "chat", 18, { question: "q0", decisions: denial, error: { code: "already_decided" } }),
    turns: call("turns", "chat", 31, { result: turns().with(2, { id: "q1", text: "", outcome: null }) }),
    chatStop: call("stop", "chat", 40, { question: "q1", result: "cancelled" }),
    lossyTurns: call("turns", "lossy", 10, { result: [trimmed()] }),
  });
  h.losses = [{ ...trimmed(), id: "skipped" }, trimmed(), "deleted", { id: "new", text: "whole", outcome: "complete" }];
  h.chat = { models, messages, readers: [{ turns: turns(), discarded: [] }], scratch: [] };
  return h.chat;
}

/** A change of a history that has a chat. */
const inChat = (change) => (h) => change(addChat(h), h);

/** The second attempt runs the step again. `first` changes what is known of the first run. */
function repeatStep({ models }, first) {
  Object.assign(models[0].tools[0], first);
  Object.assign(models[1].tools[0], { hasRun: true, idempotencyKey: "x" });
}

/** The answer to the decision gets a discarded attempt with a tool. Returns its record, which has that tool. */
function addEarlierTool({ models, messages }) {
  const tool = { key: "e", isProtected: true, hasRun: true, result: "e of model 4", returnedAt: 16, reportedAt: 17 };
  models.push({ ...models[2], number: 4, beganAt: 15, endedAt: 18, values: [], tools: [tool], ending: "error" });
  messages[3].values.push(
    { type: "start-step" },
    { type: "tool-input-available", toolCallId: "e-earlier-0", toolName: "order", input: "e" },
    { type: "tool-output-available", toolCallId: "e-earlier-0", output: tool.result },
    { type: "start-step" },
  );
  return messages[3];
}

const leave = (name, fields) =>
  inChat((chat) => chat.scratch.push({ name, incarnation: "9", hasTtl: true, ...fields }));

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
  "the tool of a discarded attempt": inChat(addEarlierTool),
  "a tool that a death has kept out of the record": inChat((chat) => {
    addEarlierTool(chat).values.splice(1);
    chat.models[4].diedAt = 19;
  }),
  "a step that runs again after a death before its result": inChat((chat) => {
    repeatStep(chat, { returnedAt: undefined, reportedAt: undefined });
  }),
  "a step that runs again after a fault before its report": inChat((chat, h) => {
    h.program.faults = "proxy";
    repeatStep(chat, { reportedAt: undefined });
  }),
  "an attempt after a death before the close": inChat(({ models }) => {
    Object.assign(models[0], { ending: 403, diedAt: 6 });
  }),
  "a buffer that a late stop has created": leave("q1.t2"),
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
  "chat-questions": {
    "a question that is stored twice": inChat(({ messages }) => messages.push(messages[0])),
    "a lost parent": inChat(({ messages }) => delete messages[4].parent),
    "other content that is accepted": inChat((_, h) => delete h.calls.rival.error),
    "equal content that is rejected": inChat((_, h) => (h.calls.rival.input = "first")),
    "a parent that is not found": inChat((_, h) => (h.calls.edit.error = { code: "parent_not_found" })),
  },
  "chat-records": {
    "a question without a record": inChat(({ messages }) => messages.pop()),
    "a second record": inChat(({ messages }) => messages.push({ ...messages[1] })),
    "the record of a deleted question": inChat(({ messages }) => messages.push({ ...messages[1], token: "old" })),
  },
  "chat-decisions": {
    "a second decision": inChat(({ messages }) => messages.push({ ...messages[2], token: "t3" })),
    "two winners": inChat((_, h) => Object.assign(h.calls.deny, { error: undefined, result: "d" })),
    "a winner that is told it has lost": inChat((_, h) => (h.calls.approve.error = { code: "already_decided" })),
    "an open call that takes no decision": inChat((_, h) => (h.calls.deny.error.code = "call_not_open")),
  },
  "chat-reads": {
    "a reader that skips a turn": inChat(({ readers }) => readers[0].turns.shift()),
    "a read that misses a question": inChat((_, h) => h.calls.turns.result.pop()),
    "a read of an incomplete answer": inChat((_, h) => (h.calls.turns.result[0].text = "")),
    "a stop with another ending": inChat((_, h) => (h.calls.chatStop.result = "complete")),
  },
  "chat-succession": {
    "a stored answer of the deleted chat": inChat(({ models }) => (models[1].prompt = "deleted")),
    "an open answer of another question": inChat((_, h) => (h.calls.turns.result[2].text = "[0.0]")),
    "a new answer below a deleted question": inChat(({ readers }) => {
      readers[0].discarded.push({ id: "q0", prompt: "deleted", text: "[1.1]" });
    }),
  },
  "chat-cleanup": {
    "a buffer that remains": leave("q0.t0"),
    "steps that remain": leave("q0.t0.steps"),
    "the folded buffer of a stopped question": leave("q1.t2", { incarnation: "3" }),
    "a late buffer without a TTL": leave("q1.t2", { hasTtl: false }),
  },
  "chat-losses": {
    "a trimmed answer that is followed as complete": (h) => addChat(h) && (h.losses[1].outcome = "complete"),
    "a trimmed question without an ending": (h) => addChat(h) && h.losses.shift(),
    "a read of the rest of an answer": (h) => addChat(h) && (h.calls.lossyTurns.result[0].text = "delete it."),
    "a deletion that is not reported": (h) => addChat(h) && h.losses.splice(2, 1),
  },
  "chat-answers": {
    "a truncated answer": inChat(({ messages }) => (messages[3].values = ["[2."])),
    "a stop of the wrong question": inChat(({ messages }) => (messages[3].closeReason = "cancelled")),
    "a failure without faults": inChat(({ messages }) => (messages[3].closeReason = "failed")),
    "a cut answer that is complete": inChat(({ models }) => (models[2].ending = "cut")),
    "a cut answer without its reason": inChat(({ models, messages }) => {
      models[2].ending = "cut";
      messages[3].closeReason = "failed";
    }),
    "text of no model": inChat(({ messages }) => (messages[5].values = ["other"])),
  },
  "chat-earlier-tools": {
    "a lost tool": inChat((chat) => addEarlierTool(chat).values.splice(1)),
    "a result of no attempt": inChat((chat) => (addEarlierTool(chat).values[3].output = "e of model 9")),
    "a tool that the last attempt has reported again": inChat(({ messages: [, { values }] }) => {
      values.push(...values.slice(0, 2).map((value) => ({ ...value, toolCallId: "k-earlier-0" })));
    }),
  },
  "chat-conversation": {
    "a missing turn": inChat(({ models }) => models[2].messages.splice(0, 2)),
    "a missing tool result": inChat(({ models }) => (models[2].messages[1].content = "[1.1]")),
    "a turn of another branch": inChat(({ models }) => models[3].turns.unshift(models[0].turns[0])),
    "a lost input": inChat(({ models }) => (models[3].turns[0].input = null)),
  },
  "no-repeated-tool": {
    "a step that has returned": inChat((chat) => repeatStep(chat, { reportedAt: undefined })),
    "a reported step, despite faults": inChat((chat, h) => {
      h.program.faults = "proxy";
      repeatStep(chat);
    }),
    "a reported tool without protection": inChat((chat) => {
      repeatStep(chat, { isProtected: false, returnedAt: undefined });
    }),
  },
  "step-identity": {
    "the result of another question": inChat(({ models }) => (models[1].tools[0].result = "k of model 3")),
    "an idempotency key that changes": inChat(({ models }) => {
      Object.assign(models[1].tools[0], { hasRun: true, idempotencyKey: "y" });
    }),
    "an idempotency key of two questions": inChat(({ models }) => {
      models[3].tools.push({ ...models[0].tools[0], result: "k of model 3" });
    }),
  },
  "no-attempt-after-permanent-error": {
    "an attempt after a rejection": inChat(({ models }) => (models[0].ending = 403)),
    "an attempt after a limit": inChat(({ models }) => (models[0].ending = "cut")),
  },
};

for (const [name, change] of Object.entries(LEGITIMATE)) test(`${name} passes`, () => assert.deepEqual(checkAfter(change), []));
test("every property has a defect", () => assert.deepEqual(Object.keys(DEFECTS), Object.keys(PROPERTIES)));

for (const [property, defects] of Object.entries(DEFECTS)) {
  for (const [defect, plant] of Object.entries(defects)) {
    test(`${property} finds ${defect}`, () => assert.match(checkAfter(plant).join("\n"), new RegExp(`^${property}: `, "m")));
  }
}
