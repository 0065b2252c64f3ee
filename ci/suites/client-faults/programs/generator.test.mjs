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

const chats = programs.flatMap(({ chat }) => chat ?? []);
const questionsOf = ({ lives }) => lives.flatMap(({ questions }) => questions);

test("chats have every kind of call, parent, action, ending and death", () => {
  const drawn = (values) => [...new Set(values.map(String))].sort().join(" ");
  const questions = chats.flatMap(questionsOf);
  const steps = chats.flatMap(({ lives }) => lives.flatMap((life) => life.steps));
  assert.equal(drawn(steps.map(({ op, isRival }) => (isRival ? "rival" : op))), "decide question rival stop turns");
  assert.equal(drawn(questions.map(({ parent }) => parent?.[0] ?? parent)), "null q undefined");
  assert.equal(drawn(questions.flatMap(({ script }) => script.actions)), "approval once retraction text tool");
  assert.equal(drawn(questions.map(({ script }) => script.ending)), "400 403 complete cut silent");
  assert.equal(drawn(chats.flatMap(({ deaths }) => deaths.map(({ after }) => after))), "ending model start tool");
});

test("a successor has the ids of the deleted chat, and stops each that may be silent", () => {
  const deleted = chats.filter(({ deletion }) => deletion);
  assert(deleted.length > 0);
  for (const { lives: [first, successor] } of deleted) {
    for (const [index, { id, script }] of first.questions.entries()) {
      assert.equal(successor.questions[index].id, id);
      const isStopped = successor.steps.some(({ op, question }) => op === "stop" && question === id);
      assert(script.ending !== "silent" || isStopped);
    }
  }
});

test("a text answer has only text and steps", () => {
  const questions = chats.filter(({ contentType }) => contentType === "text/plain").flatMap(questionsOf);
  assert.deepEqual(new Set(questions.flatMap(({ script }) => script.actions)), new Set(["text", "once"]));
});

test("handlers catch errors, and workers die before and after the call of the model", () => {
  const questions = programs.flatMap((program) => program.questions);
  const deaths = questions.flatMap(({ deaths = [] }) => deaths.filter(Boolean));
  assert(questions.some(({ catchesErrors }) => catchesErrors));
  assert.equal(new Set(deaths.map(({ after, isExecuted }) => `${after} ${isExecuted}`)).size, 4);
});
