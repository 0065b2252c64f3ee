// Compares what an application has observed with what the cluster has stored. checker.test.mjs shows a history.
import { isDeepStrictEqual as equal } from "node:util";

const show = JSON.stringify;

/** The index of an append in its stream, or -1. */
const position = (streams, { stream, value }) => streams[stream].values.findIndex(({ id }) => id === value.id);

/** Each item with the previous one that has the same key. */
export function* successive(items, key) {
  const last = new Map();
  for (const item of items) {
    if (last.has(key(item))) yield [last.get(key(item)), item];
    last.set(key(item), item);
  }
}

/** Each property yields its violations. */
export const PROPERTIES = {
  *"required-coverage"({ appends, readers, responses, queues }) {
    for (const op of ["write", "append"]) {
      if (!appends.some((append) => append.op === op && append.resolved)) yield `no ${op} has resolved`;
    }
    for (const op of ["history", "follow"]) if (!readers.some((reader) => reader.op === op)) yield `no ${op} has run`;
    for (const ending of ["complete", "failed", "cancelled", "abandoned"]) {
      if (!responses.some((response) => response.ending === ending)) yield `no response was ${ending}`;
    }
    if (!queues.some(({ poison }) => poison !== undefined)) yield "no job kept failing";
  },

  *"no-duplicate-or-invented-message"({ streams, appends }) {
    for (const stream of new Set(appends.map((append) => append.stream))) {
      const sent = new Map(appends.filter((append) => append.stream === stream).map(({ value }) => [value.id, value]));
      for (const value of streams[stream].values) {
        if (!equal(sent.get(value.id), value)) yield `${stream} has a surplus ${show(value)}`;
        sent.delete(value.id);
      }
    }
  },

  *"append-outcome"({ streams, appends }) {
    for (const append of appends) {
      const { resolved, error, killed } = append;
      const isStored = position(streams, append) >= 0;
      if (resolved && !isStored) yield `resolved, but not stored: ${show(append)}`;
      if (error && error.code !== "outcome_unknown" && isStored) yield `rejected, but stored: ${show(append)}`;
      if (!resolved && !error && !killed) yield `never settled: ${show(append)}`;
    }
  },

  /** A writer stores a prefix of its appends. A single append with an unknown outcome may be stored late. */
  *"append-order"({ streams, appends }) {
    const ordered = appends.filter(({ op, resolved }) => op === "write" || resolved);
    for (const [earlier, later] of successive(ordered, ({ application, stream }) => `${application} ${stream}`)) {
      const [first, second] = [position(streams, earlier), position(streams, later)];
      if (second >= 0 && (first < 0 || first > second)) yield `${show(later)} does not follow ${show(earlier)}`;
    }
  },

  *"append-offset"({ streams, appends }) {
    for (const append of appends.filter(({ op, resolved }) => op === "write" && resolved)) {
      const { offset, messagesBeforeOffset = Infinity } = append;
      if (!offset || messagesBeforeOffset <= position(streams, append)) yield `does not cover ${show(append)}`;
    }
  },

  *"exactly-once-reads"({ streams, readers }) {
    for (const { op, seen } of readers) {
      for (const [stream, { values }] of Object.entries(seen)) {
        const stored = streams[stream].values;
        const at = [...values, undefined].findIndex((value, index) => !equal(value, stored[index]));
        if (at >= 0) yield `${op} of ${stream} has ${show(values[at])} at ${at}, not ${show(stored[at])}`;
      }
    }
  },

  *"reader-termination"({ streams, readers }) {
    for (const { op, seen, ended } of readers) {
      for (const [stream, { outcome }] of Object.entries(seen)) {
        const actual = streams[stream].outcome;
        if (!ended) yield `${op} of ${stream} has not ended`;
        else if (!outcome || outcome !== actual) yield `${op} of ${stream} ended as ${outcome}; the stream: ${actual}`;
      }
    }
  },

  *"response-integrity"({ streams, responses }) {
    for (const { stream, ending, text, result } of responses) {
      const { values, outcome } = streams[stream];
      const stored = values.join("");
      const isInterrupted = ending === "cancelled" || ending === "abandoned";
      if (outcome !== ending) yield `${stream} is ${outcome}, not ${ending}`;
      if (isInterrupted ? !text.startsWith(stored) : stored !== text) yield `${stream}: ${show({ stored, text })}`;
      if (!isInterrupted && Boolean(result.error) !== (ending === "failed")) yield `${stream} returned ${show(result)}`;
    }
  },

  *"job-completion"({ streams, queues, jobs }) {
    for (const { stream, poison, state } of queues) {
      const own = jobs.filter((job) => job.stream === stream);
      for (const value of streams[stream].values.slice(0, poison)) {
        if (!own.some((job) => job.value === value && job.finished)) yield `job ${value} of ${stream} has not finished`;
      }
      if (state !== (poison === undefined ? undefined : "parked")) yield `${stream} is ${state ?? "acknowledged"}`;
      if (poison !== undefined && !own.some(({ attempt }) => attempt > 1)) yield `${stream} had no second attempt`;
    }
  },

  *"job-order"({ jobs }) {
    const next = new Map();
    for (const job of jobs) {
      const expected = next.get(job.stream) ?? 0;
      if (job.value > expected) yield `${show(job)} began before job ${expected} had finished`;
      if (job.finished) next.set(job.stream, Math.max(expected, job.value + 1));
    }
  },

  *"one-delivery-per-lease"({ jobs }) {
    for (const [earlier, later] of successive(jobs, ({ stream, generation }) => `${stream} ${generation}`)) {
      const continues = earlier.application === later.application && later.value === earlier.value + 1;
      if (!continues) yield `${show(later)} has the generation of ${show(earlier)}`;
    }
  },
};

/** The first violations of each property. */
export const violationsOf = (properties, history) =>
  Object.entries(properties).flatMap(([name, property]) =>
    [...property(history)].slice(0, 5).map((violation) => `${name}: ${violation}`));

export const check = (history) => violationsOf(PROPERTIES, history);
