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

/** Whether the program has given a question a cause for each ending. */
const CAUSES = {
  complete: (question) => hasWritten(question, "complete"),
  failed: (question, history) => (question.maxAttempts
    ? question.responses.some((call) => call.attempt >= question.maxAttempts && !successorOf(question, call))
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
