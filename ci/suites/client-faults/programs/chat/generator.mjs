// Draws the chat of a program. It has a random stream of its own, so each seed keeps its other steps.
import { seeded } from "../../random.mjs";

/** A worker dies within this many requests after an event. They reach to the next event, or to the acknowledgement. */
const DEATH_REQUESTS = { start: 14, model: 3, tool: 4, ending: 8 };
/** Ends each chat, so that its readers know when they have all turns. */
export const LAST_QUESTION = "last";

const times = (count, make) => Array.from({ length: count }, (_, index) => make(index));

/** The text of a question names its plan: the id, and whether the chat is the first (0) or its successor (1). */
export const promptOf = (id, life, isRival) => `${id} of chat ${life}${isRival ? ", with other content" : ""}`;

export function planOf(chat, prompt) {
  const [, id, life] = /^(\S+) of chat (\d)/.exec(prompt);
  return { life: Number(life), ...chat.lives[life].questions.find((question) => question.id === id) };
}

/** What a model does in each attempt. Only a JSON answer can report a tool, or retract its output. */
function drawScript({ below, chance, pick, shuffled }, isJson) {
  const text = (count) => times(count, () => "text");
  const retracted = isJson && chance(0.4) ? [...text(below(3)), "retraction"] : [];
  const tools = times(pick([0, 1, 1, 2]), () => (isJson && chance(0.35) ? "tool" : "once"));
  const ending = pick(["complete", "complete", "complete", "complete", "cut", 400, 403]);
  // Without output, a 400 rejects the question itself.
  if (ending === 400 && chance(0.5)) return { actions: [], ending };
  return { actions: [...retracted, ...shuffled([...text(1 + below(3)), ...tools])], ending, failsOnce: chance(0.3) };
}

function drawQuestion(random, index, isJson) {
  const { below, chance, pick } = random;
  // A repeated earlier parent is an edit or a regeneration, and `null` is a new root.
  const parent = index > 0 ? pick([undefined, undefined, null, `q${below(index)}`, `q${below(index)}`]) : undefined;
  const question = { id: `q${index}`, parent, hasJsonInput: chance(0.4), script: drawScript(random, isJson) };
  if (isJson && question.script.ending === "complete" && chance(0.6)) {
    question.script.actions.push("approval");
    question.continuation = drawScript(random, isJson);
  }
  return question;
}

/** The questions and calls of one chat. A successor has the ids of its `predecessor`. */
function drawLife(random, { clients, spanMs, isJson, predecessor }) {
  const { below, chance, pick } = random;
  const count = predecessor?.questions.length ?? 2 + below(3);
  const questions = times(count, (index) => drawQuestion(random, index, isJson));
  const steps = [];
  const add = (op, fields) => steps.push({ op, atMs: below(spanMs), client: pick(clients), ...fields });
  for (const [index, { id: question, script, continuation }] of questions.entries()) {
    times(1 + below(2), () => add("question", { question }));
    if (chance(0.25)) add("question", { question, isRival: true });
    // A question that races the deletion may end up in the successor.
    if (chance(0.25) || predecessor?.questions[index].script.ending === "silent") {
      add("stop", { question });
      // Only the stop ends such an answer, and the later questions depend on it.
      if (chance(0.6)) script.ending = "silent";
    }
    for (const [rank, client] of continuation ? clients.entries() : []) {
      add("decide", { question, client, atMs: 0, delayMs: below(pick([1, 50])), approved: rank === 0 || chance(0.2) });
    }
  }
  times(below(3), () => add("turns"));
  return { questions, steps };
}

export function drawChat(seed, clients, spanMs) {
  const random = seeded(seed, "chat");
  const { below, chance, pick } = random;
  if (chance(0.5)) return undefined;
  const isJson = chance(0.7);
  const lives = [drawLife(random, { clients, spanMs, isJson })];
  const deletion = chance(0.4) ? { atMs: below(2 * spanMs), client: pick(clients) } : undefined;
  if (deletion) lives.push(drawLife(random, { clients, spanMs: spanMs / 4, isJson, predecessor: lives[0] }));
  lives.at(-1).questions.push({ id: LAST_QUESTION, script: { actions: ["text"], ending: "complete" } });

  const death = () => {
    const after = pick([...Object.keys(DEATH_REQUESTS), "ending"]);
    const occurrence = after === "start" ? 1 : pick([1, 1, 2]);
    return { after, occurrence, requests: below(DEATH_REQUESTS[after]), isExecuted: chance(0.5) };
  };
  const participants = () => times(1 + below(2), () => ({ atMs: below(spanMs), client: pick(clients) }));
  return {
    contentType: isJson ? "application/json" : "text/plain",
    lives,
    deletion,
    workers: participants(),
    // Each costs a lease. Together with a model's own failure, they leave an answer two attempts.
    deaths: times(pick([0, 1, 1, 2]), death),
    readers: participants(),
    losses: { client: pick(clients), lastAnswer: pick(["queued", "running"]), delayMs: below(300) },
  };
}
