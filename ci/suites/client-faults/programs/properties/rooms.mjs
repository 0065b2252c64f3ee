// A room holds what was appended to it, and each reader sees exactly its range.
import { isDeepStrictEqual as equal } from "node:util";

import { successive } from "../../checker.mjs";
import { describe, isInterrupted } from "./calls.mjs";

const show = JSON.stringify;
const ids = (values) => show(values.map((value) => value?.id));
const indexOf = ({ streams }, { stream, value }) => streams[stream].values.findIndex((stored) => equal(stored, value));

/** Every length that a stream can have had at some moment between two times. */
function lengthsBetween(history, stream, from, to) {
  const appends = history.appends.filter((append) => append.stream === stream);
  const indexes = (filter) => appends.filter(filter).map((append) => indexOf(history, append));
  const begun = indexes(({ beganAt }) => beganAt < to);
  const lengths = [1 + Math.max(-1, ...indexes(({ resolvedAt }) => resolvedAt < from))];
  while (begun.includes(lengths.at(-1))) lengths.push(lengths.at(-1) + 1);
  return lengths;
}

const startOf = (length, last = Infinity) => Math.max(0, length - last);

export const ROOM_PROPERTIES = {
  *"at-most-once-appends"({ program, streams, appends, calls }) {
    const wasInterrupted = (append) => calls.some((call) => call.label === append.call && isInterrupted(call));
    const mayBeStored = (append) => !append.error || append.error.code === "outcome_unknown" || wasInterrupted(append);
    for (const stream of program.rooms) {
      for (const [index, value] of streams[stream].values.entries()) {
        const own = appends.filter((append) => append.stream === stream && equal(append.value, value));
        if (indexOf({ streams }, { stream, value }) < index) yield `${stream} has ${show(value)} twice`;
        if (!own.some(mayBeStored)) yield `${stream} has ${show(value)}, although its appends were ${show(own)}`;
      }
    }
  },

  *"no-lost-append"(history) {
    for (const append of history.appends) {
      if (append.resolvedAt && indexOf(history, append) < 0) yield `resolved, but not stored: ${show(append)}`;
    }
  },

  /** A writer stores a prefix of its appends. */
  *"writer-order"(history) {
    for (const [earlier, later] of successive(history.appends.filter(({ call }) => call), ({ call }) => call)) {
      const [first, second] = [indexOf(history, earlier), indexOf(history, later)];
      if (second >= 0 && (first < 0 || first > second)) yield `${show(later)} does not follow ${show(earlier)}`;
    }
  },

  /** With `last`, the server chooses the start at some moment before the first update. */
  *"reader-range"(history) {
    for (const { call, stream, last, beganAt, updates } of history.readers) {
      if (!history.program.rooms.includes(stream) || updates.length === 0) continue;
      const stored = history.streams[stream].values;
      const seen = updates.flatMap(({ type, values }) => (type === "messages" ? values : [{ id: type }]));
      const count = updates.some(({ outcome }) => outcome) ? Infinity : seen.length;
      const starts = new Set(lengthsBetween(history, stream, beganAt, updates[0].at).map((length) => startOf(length, last)));
      if ([...starts].some((start) => equal(seen, stored.slice(start, start + count)))) continue;
      yield `${call} saw ${ids(seen)} of ${stream}, which has ${ids(stored)}; its range begins at index ${[...starts].join(" or ")}`;
    }
  },

  *"read-range"(history) {
    for (const call of history.calls.filter(({ op, error }) => op === "read" && !error)) {
      const { stream, last, beganAt, endedAt, result } = call;
      const stored = history.streams[stream].values;
      const matches = (length) => equal(result, stored.slice(startOf(length, last), length));
      if (!lengthsBetween(history, stream, beganAt, endedAt).some(matches)) yield `${describe(call)} returned ${ids(result)} of ${ids(stored)}`;
    }
  },
};
