// Turns a seed into a program: plain data that says what two clients do, and when. execution.mjs runs it.
import assert from "node:assert/strict";

import { PROXY_FAULTS } from "../proxy.mjs";
import { seeded } from "../random.mjs";
import { drawChat } from "./chat/generator.mjs";

export const CLIENTS = ["a", "b"];
export const QUEUES = ["queue0", "queue1"];
/** Activities begin within this time, so that most of them overlap. */
const SPAN_MS = 2000;
/** By the remainder of the seed, so that even a few consecutive seeds have each. */
const FAULT_LEVELS = ["nodes", "none", "proxy", "none", "proxy"];

const times = (count, make) => Array.from({ length: count }, (_, index) => make(index));

/** The seeds of a range such as `1-200`, or a single one. */
export function parseSeeds(text) {
  if (text.includes(",")) return text.split(",").flatMap((part) => parseSeeds(part));
  const [, first, last = first] = /^(\d+)(?:-(\d+))?$/.exec(text) ?? [];
  assert(Number(first) <= Number(last), `--programs needs a seed or a range such as 1-200, not ${text}`);
  return times(last - first + 1, (index) => Number(first) + index);
}

/** Decides which handlers catch errors, and in which deliveries of a question its worker dies. Returns whether one does. */
function addMishaps(seed, questions) {
  const { below, chance, pick } = seeded(seed, "mishaps");
  // Ten requests reach from the creation of a response, through a discard, to the acknowledgement and the next wake.
  const death = () => ({ ...pick([{ after: "job", requests: below(11) }, { after: "model", requests: below(3) }]), isExecuted: chance(0.5) });
  const isMortal = chance(0.5);
  for (const question of questions.filter(({ mode }) => mode !== "request")) {
    question.catchesErrors = question.mode === "attempts" && chance(0.5);
    question.deaths = isMortal ? times(3, () => (chance(0.5) ? death() : null)) : [];
  }
  return questions.some(({ deaths }) => deaths?.some(Boolean));
}

export function generate(seed) {
  const { below, chance, pick, shuffled } = seeded(seed, "program");
  const between = (least, most) => least + below(most - least + 1);
  const maybe = (probability, value) => (chance(probability) ? value : undefined);
  /** Races have windows of all sizes, from one turn of the event loop to several round trips. */
  const shortly = () => below(pick([1, 10, 50, 200, 1000]));
  const steps = [];
  const add = (op, fields) => steps.push({ op, atMs: below(SPAN_MS), client: pick(CLIENTS), ...fields });

  const faults = FAULT_LEVELS[seed % FAULT_LEVELS.length];
  const isFaulty = faults !== "none";
  const jobTimeoutMs = maybe(0.25, 3000);
  const interruption = (probability) => maybe(probability, pick([
    { deadlineMs: shortly() },
    { abortMs: shortly(), inPartition: isFaulty && chance(0.3) },
  ]));

  /** Loops of one client that begin almost together compete for a shared connection. */
  function addLoops(stream, isRoom) {
    const start = () => (isRoom ? pick([undefined, undefined, 0, 2, 50]) : undefined);
    const [atMs, client, last] = [below(SPAN_MS), pick(CLIENTS), start()];
    times(between(1, 3), () => addLoop("history", [stream], { atMs: atMs + shortly(), client, last: chance(0.7) ? last : start() }));
  }

  function addLoop(kind, streams, fields) {
    const resume = maybe(0.3, { afterUpdates: between(1, 3), client: pick(CLIENTS) });
    add("loop", { kind, streams, resume, pauseMs: pick([0, 0, 100]), interruption: interruption(0.2), ...fields });
  }

  function addRoom(index) {
    const stream = `room${index}`;
    add("create", { stream, messages: below(6), ...(chance(0.7) && { atMs: 0 }) });
    times(between(1, 2), () => addLoops(stream, true));
    times(below(3), () => add("write", { stream, batches: times(between(1, 4), () => between(1, 4)), interruption: interruption(0.2) }));
    // Appends of one client that begin together share a request, and must not share an interruption.
    const burst = { stream, atMs: below(SPAN_MS), client: pick(CLIENTS) };
    times(pick([0, 1, 4]), () => add("append", { ...burst, interruption: interruption(0.3) }));
    times(below(2), () => add("read", { stream, last: maybe(0.5, 2), interruption: interruption(0.2) }));
    // The rooms use the same keys, which must not affect each other.
    for (const key of ["order-1", "grüße /?%"].filter(() => chance(0.5))) {
      const atMs = below(SPAN_MS);
      times(between(1, 3), () => add("append", { stream, key, atMs: atMs + shortly(), interruption: interruption(0.3) }));
    }
    return stream;
  }

  function addQuestion(index) {
    const stream = `answer${index}`;
    const mode = pick(["request", "request", "job", "attempts", "attempts", "attempts"]);
    const atMs = below(SPAN_MS);
    const isStopped = chance(0.35);
    /** A step that follows the question: at once, or after an event of its model. */
    const later = () => ({ stream, atMs, after: pick([undefined, "started", "text"]), delayMs: shortly() });
    const ask = (fields) => add("ask", { ...fields, ...(mode === "request" ? { interruption: interruption(0.3) } : { queue: pick(QUEUES) }) });
    ask({ stream, atMs });
    times(pick([0, 1, 1, 2]), () => ask(later()));
    if (isStopped) add("stop", { ...(chance(0.3) ? { stream, atMs: below(atMs) } : later()), create: chance(0.7) });
    if (mode !== "request" && chance(0.4)) add("revoke", { ...later(), after: pick(["started", "text"]) });
    addLoops(stream, false);

    // A model that never ends shows whether a stop or a timeout reaches it.
    const endings = ["complete", "complete", "error"];
    if (mode === "attempts") endings.push("error");
    if (isStopped || (mode === "attempts" && jobTimeoutMs)) endings.push("endless", "silent");
    const models = times(3, () => ({ silenceMs: pick([0, 0, 300, 1000]), chunks: below(6), pauseMs: pick([1, 50, 300]), ending: pick(endings) }));
    return { stream, mode, maxAttempts: mode === "attempts" ? pick([1, 2, 3, 3]) : undefined, models };
  }

  const rooms = times(between(1, 2), addRoom);
  const questions = times(between(1, 3), addQuestion);
  if (chance(0.4)) addLoop("follow", rooms, { last: pick([undefined, 0, 2]) });
  if (chance(0.4)) addLoop("follow", shuffled([...rooms, ...questions.map(({ stream }) => stream)]).slice(0, 3));
  times(pick([0, 0, 1, 2]), () => add("reset", { changesUser: chance(0.4) }));
  const hasJobs = questions.some(({ mode }) => mode !== "request");
  // Until a pool starts, questions are queued. A further `deploy` of a client replaces its pool.
  if (hasJobs) times(between(1, 3), () => add("deploy", { atMs: below(pick([1, SPAN_MS, 2 * SPAN_MS])), isAbrupt: chance(0.5) }));
  if (isFaulty) times(between(1, 4), () => add("fault", { fault: pick(PROXY_FAULTS), durationMs: pick([500, 2000, 5000]) }));

  const hasDeaths = hasJobs && addMishaps(seed, questions);

  const proxy = { latencyMs: pick([0, 20, 100]), losesFirstWrites: isFaulty && chance(0.4), rejectsBatches: isFaulty && chance(0.25) };
  const chat = drawChat(seed, CLIENTS, SPAN_MS);
  steps.sort((a, b) => a.atMs - b.atMs);
  return { seed, faults, proxy, hasJobs, hasDeaths, jobTimeoutMs, rooms, questions, chat, steps };
}
