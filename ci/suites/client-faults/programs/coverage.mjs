// Counts what a program has actually reached. That depends on timing, so the program alone does not tell.
import { PROXY_FAULTS } from "../proxy.mjs";
import { splitAttempts, turnsIn } from "./chat/stored.mjs";

const count = (items, matches) => items.filter(matches).length;

/** Whether a death has left the closed buffer of a question that has a record, or of one that has none. */
const leavesBuffer = ({ messages, scratch }, hasRecord) => turnsIn(messages).some(({ id, token, record }) =>
  Boolean(record) === hasRecord && scratch.some(({ name, isClosed }) => name === `${id}.${token}` && isClosed));

function coverageOfChat(calls, { messages = [], models = [], deaths = [], scratch = [] } = {}) {
  const turns = turnsIn(messages);
  const tools = models.flatMap((model) => model.tools);
  const conflicts = (code) => count(calls, ({ error }) => error?.code === code);
  return {
    "chat turns": turns.length,
    "chosen parents": count(turns, ({ parent, decisions }) => parent && !decisions),
    "new roots": count(turns, ({ parent }) => parent === null),
    "JSON inputs": count(turns, ({ input }) => input),
    "conflicting questions": conflicts("question_exists"),
    decisions: count(turns, ({ decisions }) => decisions),
    "lost decisions": conflicts("already_decided"),
    "steps run": count(tools, ({ isProtected, hasRun }) => isProtected && hasRun),
    "steps reused": count(tools, ({ returnedAt, hasRun }) => returnedAt && !hasRun),
    "answers with earlier tools": count(turns, ({ record }) => splitAttempts(record?.values ?? []).earlier.length > 0),
    "unprotected tools": count(tools, ({ isProtected }) => !isProtected),
    "cut answers": count(turns, ({ record }) => record?.finishReason),
    "permanent errors": count(models, ({ ending }) => typeof ending === "number"),
    "deleted chats": Math.min(1, count(calls, ({ op }) => op === "delete")),
    "deaths in chats": deaths.length,
    "deaths before the record": count(deaths, (death) => leavesBuffer(death, false)),
    "deaths before the removal": count(deaths, (death) => leavesBuffer(death, true)),
    "streams left to their TTL": scratch.length,
  };
}

export function coverageOf({ program, calls, readers, streams, chat }, proxies) {
  const responses = calls.filter(({ op }) => op === "respond");
  const answers = (outcome) => program.questions.filter(({ stream }) => streams[stream]?.outcome === outcome).length;
  const affected = (fault) => proxies.reduce((sum, { injected }) => sum + injected[fault], 0);
  return {
    programs: 1,
    calls: calls.length,
    aborts: calls.filter(({ abortedAt }) => abortedAt).length,
    readers: readers.length,
    "discarded outputs": readers.flatMap(({ updates }) => updates).filter(({ type }) => type === "deleted").length,
    "later attempts": responses.filter(({ attempt, model }) => attempt > 1 && model).length,
    "caught errors": responses.filter(({ error, stream }) => error && program.questions.some((plan) => plan.stream === stream && plan.catchesErrors)).length,
    deaths: calls.filter(({ op, hasDied }) => op === "work" && hasDied).length,
    "rejected duplicates": responses.filter(({ error }) => error?.code === "stream_exists").length,
    "stops before the model": responses.filter(({ result, model }) => result === "cancelled" && !model).length,
    ...coverageOfChat(calls, chat),
    ...Object.fromEntries(["complete", "failed", "cancelled", "abandoned"].map((outcome) => [outcome, answers(outcome)])),
    ...Object.fromEntries(PROXY_FAULTS.map((fault) => [fault, affected(fault)])),
  };
}
