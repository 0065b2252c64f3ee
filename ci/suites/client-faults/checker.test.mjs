// The checker accepts a correct history, and each property rejects the defects that it exists for.
import assert from "node:assert/strict";
import { test } from "node:test";

import { check, PROPERTIES } from "./checker.mjs";

const messages = (...ids) => ({ values: ids.map((id) => ({ id })), outcome: "complete" });
const write = (id, rest) => ({ application: "a", op: "write", stream: "written", value: { id }, ...rest });
const append = (id, rest) => ({ ...write(id, rest), op: "append", stream: "appended" });
const response = (ending, text, result) => ({ stream: ending, ending, text, result });
const job = (stream, value, generation, finished, attempt = 1) =>
  ({ application: "a", stream, value, generation, finished, attempt });

const correct = () => ({
  streams: {
    written: messages(0, 1, 2),
    appended: messages(5, 4, 7),
    complete: { values: [..."ab"], outcome: "complete" },
    failed: { values: [..."ab"], outcome: "failed" },
    cancelled: { values: [..."a"], outcome: "cancelled" },
    abandoned: { values: [], outcome: "abandoned" },
    healthy: { values: [0, 1] },
    poison: { values: [0, 1, 2] },
  },
  appends: [
    write(0, { resolved: true, offset: "9", messagesBeforeOffset: 1 }),
    write(1, { killed: true }),
    write(2, { killed: true }),
    write(3, { killed: true }),
    append(4, { error: { code: "outcome_unknown" } }),
    append(5, { resolved: true }),
    append(6, { error: { code: "unreachable" } }),
    append(7, { resolved: true }),
  ],
  readers: ["history", "follow"].map((op) => ({ op, seen: { written: messages(0, 1, 2) }, ended: true })),
  responses: [
    response("complete", "ab", {}),
    response("failed", "ab", { error: {} }),
    response("cancelled", "ab", {}),
    response("abandoned", "ab", { killed: true }),
  ],
  queues: [{ stream: "healthy" }, { stream: "poison", poison: 1, state: "parked" }],
  jobs: [
    job("healthy", 0, 1, true),
    job("healthy", 0, 2, true),
    job("healthy", 1, 2, true),
    job("poison", 0, 2, true),
    job("poison", 1, 2, false),
    job("poison", 1, 3, false, 2),
  ],
});

const DEFECTS = {
  "required-coverage": {
    "no appends": (h) => (h.appends = []),
    "no follower": (h) => h.readers.pop(),
    "no abandoned response": (h) => h.responses.pop(),
    "no failing job": (h) => h.queues.pop(),
  },
  "no-duplicate-or-invented-message": {
    "a duplicate": (h) => h.streams.appended.values.push({ id: 4 }),
    "a message of another stream": (h) => h.streams.appended.values.push({ id: 3 }),
    "a changed message": (h) => (h.streams.appended.values[0].text = "?"),
  },
  "append-outcome": {
    "a lost append": (h) => h.streams.appended.values.pop(),
    "a stored rejection": (h) => h.streams.appended.values.push({ id: 6 }),
    "a promise that never settles": (h) => (h.appends[3].killed = false),
  },
  "append-order": {
    "a gap": (h) => (h.streams.written = messages(0, 2)),
    "overtaken batches": (h) => (h.streams.written = messages(0, 2, 1)),
    "overtaken appends": (h) => h.streams.appended.values.reverse(),
  },
  "append-offset": {
    "no offset": (h) => delete h.appends[0].offset,
    "an offset before the message": (h) => (h.appends[0].messagesBeforeOffset = 0),
  },
  "exactly-once-reads": {
    "a gap": (h) => (h.readers[0].seen.written = messages(0, 2)),
    "a repeat": (h) => (h.readers[1].seen.written = messages(0, 1, 2, 2)),
    "a missing end": (h) => h.readers[0].seen.written.values.pop(),
  },
  "reader-termination": {
    "a reader that hangs": (h) => (h.readers[0].ended = false),
    "an end without a close": (h) => (h.readers[0].seen.written.outcome = null),
    "a failure that looks complete": (h) => (h.streams.written.outcome = "failed"),
  },
  "response-integrity": {
    "a truncated response": (h) => h.streams.complete.values.pop(),
    "repeated text": (h) => h.streams.cancelled.values.push("a"),
    "a response that stays open": (h) => (h.streams.abandoned.outcome = null),
    "a swallowed error": (h) => (h.responses[1].result = {}),
    "a needless error": (h) => (h.responses[0].result = { error: {} }),
  },
  "job-completion": {
    "an acknowledgement of an unfinished job": (h) => (h.jobs[2].finished = false),
    "a parked healthy stream": (h) => (h.queues[0].state = "parked"),
    "a dropped failing job": (h) => delete h.queues[1].state,
    "a constant attempt number": (h) => (h.jobs[5].attempt = 1),
  },
  "job-order": {
    "a job behind a failed one": (h) => h.jobs.push(job("poison", 2, 4, true)),
  },
  "one-delivery-per-lease": {
    "a repeat with the same generation": (h) => (h.jobs[0].generation = 2),
    "two workers with one lease": (h) => (h.jobs[2].application = "b"),
  },
};

test("a correct history passes", () => assert.deepEqual(check(correct()), []));
test("every property has a defect", () => assert.deepEqual(Object.keys(DEFECTS), Object.keys(PROPERTIES)));

for (const [property, defects] of Object.entries(DEFECTS)) {
  for (const [defect, plant] of Object.entries(defects)) {
    test(`${property} finds ${defect}`, () => {
      const history = correct();
      plant(history);
      assert.match(check(history).join("\n"), new RegExp(`^${property}: `, "m"));
    });
  }
}
