// Each question has one ending, which has a cause, and on which all callers and readers agree.
import { describe, interruptedAt, isInterrupted, overlapsReset } from "./calls.mjs";

const show = JSON.stringify;
/** An interrupted call that returns later than this may have given up its close, because the machine is slow. */
const SLOW_CLOSE_MS = 900;

/** Each question with its stored answer and its calls. Its `authors` are the responses that have called the model. */
function questionsOf({ program, streams, calls }) {
  return program.questions.map((question) => {
    const own = (op) => calls.filter((call) => call.op === op && call.stream === question.stream);
    const { values, outcome } = streams[question.stream];
    const responses = own("respond");
    return { ...question, text: values.join(""), outcome, responses, authors: responses.filter(({ model }) => model), stops: own("cancel") };
  });
}

/** Without attempts, only the owner may end a response. If no model was called, any of the calls may have been it. */
const ownersOf = ({ authors, responses }) => (authors.length > 0 ? authors : responses);

/** An attempt that has taken the stream from this one, which can then neither write nor close it. */
const successorOf = ({ authors }, earlier) =>
  earlier?.model && authors.find(({ generation, model }) => generation > earlier.generation && model.startedAt > earlier.model.startedAt);

const hasWritten = ({ authors, text }, ending) => authors.some(({ model }) => model.ending === ending && model.text === text);

/** The attempts that may have been the last: each earlier call may have claimed the response, and the job has a count too. */
function lastAttemptsOf({ responses, maxAttempts }) {
  let number = 0;
  const byRank = responses.toSorted((a, b) => a.generation - b.generation);
  return byRank.filter(({ attempt }) => (number = Math.max(number + 1, attempt)) >= maxAttempts);
}

/** By this time, an attempt has claimed its stream or given up. */
const claimedAt = ({ model, endedAt }) => model?.startedAt ?? endedAt;

/** Whether the response may have lost its count in this attempt: it raced another, or ended between a discard and its claim. */
function mayLoseCount({ responses, authors }, call) {
  const hasRaced = responses.some((other) => other !== call && other.beganAt < claimedAt(call) && call.beganAt < claimedAt(other));
  const mayHaveDiscarded = authors.some(({ model }) => model.text !== "" && model.startedAt < claimedAt(call));
  return hasRaced || (!call.model && call.error && mayHaveDiscarded);
}

/** The earlier calls of the model that the response must have counted when this attempt began. A shutdown costs none. */
function countedBefore(history, question, author) {
  const losses = question.responses.filter((call) => call.beganAt < claimedAt(author) && mayLoseCount(question, call));
  const since = Math.max(-Infinity, ...losses.map(claimedAt));
  const isShutDown = (call) => history.calls.some(({ label, abortedAt }) => label === call.pool && abortedAt < call.endedAt);
  return question.authors.filter((call) => call.beganAt > since && claimedAt(call) < author.beganAt && !isShutDown(call));
}

/** Whether the program has given a question a cause for each ending. */
const CAUSES = {
  complete: (question) => hasWritten(question, "complete"),
  failed: (question, history) => (question.maxAttempts
    ? lastAttemptsOf(question).some((call) => call.result !== "complete" && !successorOf(question, call))
    : hasWritten(question, "error") || ownersOf(question).some((call) => call.error && overlapsReset(history, call))),
  cancelled: (question) => question.stops.length > 0 || ownersOf(question).some(({ abortedAt }) => abortedAt),
  abandoned: (question, history) =>
    !question.maxAttempts && ownersOf(question).some((call) => isInterrupted(call) || isCutOff(history, call)),
};

/** Whether a response may have lost its lease or its user. */
const isCutOff = (history, call) => call.job !== undefined || (call.error && overlapsReset(history, call));

/** Whether a response without attempts may rely on the idle timeout to close its stream. */
function mayLeaveOpen(history, call) {
  if (!isInterrupted(call)) return isCutOff(history, call);
  const isSlow = call.endedAt - interruptedAt(call) > SLOW_CLOSE_MS;
  return !call.model || isSlow || history.program.faults !== "none" || overlapsReset(history, call);
}

export const ANSWER_PROPERTIES = {
  *"justified-ending"(history) {
    for (const question of questionsOf(history)) {
      const { stream, outcome, text, maxAttempts } = question;
      if (history.leftOpen.includes(stream) && (maxAttempts || !ownersOf(question).some((call) => mayLeaveOpen(history, call)))) {
        yield `${stream} was left without an ending`;
      } else if (!CAUSES[outcome]?.(question, history)) {
        yield `${stream} is ${outcome} without a cause, after ${show(text)}`;
      }
    }
  },

  *"agreed-ending"(history) {
    for (const { outcome, responses, stops } of questionsOf(history)) {
      for (const call of [...responses, ...stops]) {
        if (call.result && call.result !== outcome) yield `${describe(call)} returned ${call.result}, but the stream is ${outcome}`;
      }
    }
    for (const { call, stream, updates, mayEndEarly } of history.readers) {
      const { outcome } = history.streams[stream];
      const reported = updates.flatMap((update) => update.outcome ?? []);
      if (reported.length === 0 && !mayEndEarly) yield `${call} has ended before ${stream}`;
      if (reported.some((other) => other !== outcome)) yield `${call} saw ${stream} end as ${reported}, but it is ${outcome}`;
    }
  },

  *"single-author"(history) {
    for (const { stream, text, authors, maxAttempts } of questionsOf(history)) {
      if (!maxAttempts && authors.length > 1) yield `${authors.map(describe).join(" and ")} have each called the model`;
      if (text === "") continue;
      const author = authors.find(({ model }) => model.text.startsWith(text));
      const successor = successorOf({ authors }, author);
      if (!author) yield `${stream} has ${show(text)}, which no single model call has produced`;
      if (successor) yield `${stream} has the text of ${author.label}, which ${successor.label} has superseded`;
    }
  },

  *"no-needless-model-call"(history) {
    for (const { responses, stops, authors, maxAttempts } of questionsOf(history)) {
      for (const author of authors) {
        const final = [...stops, ...responses].find(({ result, endedAt }) => result && endedAt < author.beganAt);
        if (final) yield `${describe(author)} has called the model after ${describe(final)} returned ${final.result}`;
        // A job whose last attempt has not reached the model may call it once more.
        const hasHadLast = authors.some(({ job, attempt }) => job === author.job && attempt >= maxAttempts && attempt < author.attempt);
        if (hasHadLast) yield `${describe(author)} has called the model in attempt ${author.attempt} of ${maxAttempts}`;
      }
    }
  },

  *"attempt-limit"(history) {
    for (const question of questionsOf(history).filter(({ maxAttempts }) => maxAttempts)) {
      for (const author of question.authors) {
        const { length } = countedBefore(history, question, author);
        if (length >= question.maxAttempts) yield `${describe(author)} has called the model after ${length} of ${question.maxAttempts} attempts`;
      }
    }
  },

  /** A reader shows the output of one attempt at a time, and ends with the stored answer. */
  *"answer-reads"(history) {
    for (const { stream, text, authors, maxAttempts } of questionsOf(history)) {
      for (const { call, updates } of history.readers.filter((reader) => reader.stream === stream)) {
        const outputs = maxAttempts ? ["", ...authors.map(({ model }) => model.text)] : [text];
        let shown = "";
        for (const { type, values, outcome } of updates) {
          if (type === "messages") shown += values.join("");
          else if (type === "deleted" && maxAttempts) shown = "";
          else yield `${call} got the update ${type} of ${stream}`;
          if (outcome ? shown === text : outputs.some((output) => output.startsWith(shown))) continue;
          yield `${call} shows ${show(shown)} of ${stream}, which has ${show(text)}`;
          break;
        }
      }
    }
  },
};
