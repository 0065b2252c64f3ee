// Programs are reproducible, can end, and vary.
import assert from "node:assert/strict";
import { test } from "node:test";

import { PROXY_FAULTS } from "../proxy.mjs";
import { generate, parseSeeds } from "./generator.mjs";

const programs = parseSeeds("1-50").map(generate);

test("a seed fixes its program", () => {
  assert.deepEqual(generate(1), programs[0]);
  assert.notDeepEqual(programs[0].steps, programs[5].steps);
});

test("seeds are a number or a range", () => {
  assert.deepEqual([parseSeeds("7"), parseSeeds("9-11")], [[7], [9, 10, 11]]);
  for (const text of ["", "x", "3-1", "1-"]) assert.throws(() => parseSeeds(text), /needs a seed or a range/);
});

test("a model that never ends is stopped or times out", () => {
  for (const { questions, steps, jobTimeoutMs } of programs) {
    for (const { stream, models, maxAttempts } of questions) {
      const isEnded = (maxAttempts && jobTimeoutMs) || steps.some((step) => step.op === "stop" && step.stream === stream);
      assert(isEnded || models.every(({ ending }) => ending === "complete" || ending === "error"));
    }
  }
});

test("every fault occurs, but none in a program without faults", () => {
  const faultsAt = (level) =>
    new Set(programs.filter(({ faults }) => faults === level).flatMap(({ steps }) => steps.flatMap(({ fault }) => fault ?? [])));
  assert.deepEqual(faultsAt("proxy"), new Set(PROXY_FAULTS));
  assert.deepEqual(faultsAt("none"), new Set());
});

test("chats have every kind of call, and each has a worker and a reader", () => {
  const kinds = programs.flatMap(({ chat }) => (chat ? [new Set(chat.steps.map(({ op }) => op))] : []));
  assert(kinds.some((ops) => ops.size === 5));
  assert(kinds.every((ops) => ops.has("answer") && ops.has("events")));
});

test("models retract output, in JSON answers only", () => {
  const retracts = ({ chat }) => chat?.questions.some(({ chunks, retractsAt }) => retractsAt < chunks);
  assert.deepEqual(new Set(programs.filter(retracts).map(({ chat }) => chat.contentType)), new Set(["application/json"]));
});

test("handlers catch errors, and workers die before and after the call of the model", () => {
  const questions = programs.flatMap((program) => program.questions);
  const deaths = questions.flatMap(({ deaths = [] }) => deaths.filter(Boolean));
  assert(questions.some(({ catchesErrors }) => catchesErrors));
  assert.equal(new Set(deaths.map(({ after, isExecuted }) => `${after} ${isExecuted}`)).size, 4);
});
