// Each call returns, and fails only for a reason that the program has given it.
import { CONFLICTS } from "../chat/chat.mjs";

/** Unlike loops, writers and responses, these may give up at the error page of a proxy. `answer` and `events` include such calls. */
const SINGLE_CALLS = [
  "create", "append", "read", "cancel", "question", "decide", "stop", "delete", "turns", "answer", "events",
];
const LOOPS = ["history", "follow", "work", "answer", "events"];
const WRITES = ["append", "write", "respond", "cancel", "question", "decide", "stop", "delete", "answer"];
/** A timer of the driver may fire early by the suite's clock, because an event loop caches the time. */
const TIMER_SLACK_MS = 100;

export const describe = ({ op, label, stream, streams }) => `${op}(${stream ?? streams ?? ""}) ${label}`;

/** The earliest time at which the caller's abort or deadline can have affected a call, if it can. */
export function interruptedAt({ beganAt, endedAt = Infinity, abortedAt, deadlineMs = Infinity }) {
  const expiresAt = beganAt + deadlineMs - TIMER_SLACK_MS;
  return expiresAt < endedAt ? expiresAt : abortedAt;
}

export const isInterrupted = (call) => interruptedAt(call) !== undefined;

/** A write fails at `resetToken()`, unless its client can tell that the user is the same. */
export const overlapsReset = ({ calls }, { client, beganAt, endedAt = Infinity }) =>
  calls.some((reset) => reset.op === "reset" && reset.client === client && reset.beganAt < endedAt && !(reset.endedAt < beganAt));

function mayFail(history, call, { code }) {
  const { op, model } = call;
  if (isInterrupted(call) || call.hasDied) return true;
  if (["user_changed", "outcome_unknown"].includes(code) && WRITES.includes(op) && overlapsReset(history, call)) return true;
  if (op === "cancel" && ["stream_not_found", "incarnation_mismatch"].includes(code)) return !call.create;
  // The properties of chats judge these.
  if (["question", "decide"].includes(op) && CONFLICTS.includes(code)) return true;
  if (op !== "respond") return SINGLE_CALLS.includes(op) && history.program.faults !== "none";
  if (code === "stream_exists") return !call.maxAttempts && !model;
  // On a slow machine, any job can lose its lease.
  return model?.ending === "error" || call.job !== undefined;
}

export const CALL_PROPERTIES = {
  *"call-termination"({ calls }) {
    // Only the first violations are shown, and loops usually just wait for the call that hangs.
    for (const call of calls.toSorted((a, b) => LOOPS.includes(a.op) - LOOPS.includes(b.op))) {
      if (!call.endedAt) yield `${describe(call)} has not returned`;
      else if (call.model && !call.model.isReleased) yield `${describe(call)} has left its model running`;
    }
  },

  *"no-unexpected-error"(history) {
    for (const call of history.calls) {
      const errors = [call, ...history.appends.filter((append) => append.call === call.label)].flatMap(({ error }) => error ?? []);
      const unexpected = errors.find((error) => !mayFail(history, call, error));
      if (unexpected) yield `${describe(call)} has failed with ${JSON.stringify(unexpected)}`;
    }
  },
};
