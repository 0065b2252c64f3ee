// Counts what a program has actually reached. That depends on timing, so the program alone does not tell.
import { PROXY_FAULTS } from "../proxy.mjs";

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
    "chat turns": chat?.turns.length ?? 0,
    ...Object.fromEntries(["complete", "failed", "cancelled", "abandoned"].map((outcome) => [outcome, answers(outcome)])),
    ...Object.fromEntries(PROXY_FAULTS.map((fault) => [fault, affected(fault)])),
  };
}
