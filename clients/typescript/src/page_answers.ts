// The chunks of answers for `useChat`: of one that the page has asked for, and of a message that it resumes.
import { answerIdOf, MessageChunks } from "./chat_chunks.js";
import { outcomeOf } from "./chat_layout.js";
import type { RouteEvent } from "./chat_route.js";
import { type Chunk, joinDeltas, typeOf } from "./chat_values.js";
import { callsForPage } from "./page_questions.js";
import { disconnect, type RouteCall, type RouteClient } from "./page_route_client.js";
import type { PageTurn } from "./page_tree.js";

export const isEnd = ({ type }: Chunk): boolean => type === "finish" || type === "error";

/** The updates of the answer from its beginning. The turn gets its values and its ending before the last one. */
async function* updatesOf(route: RouteClient, turn: PageTurn, call: RouteCall): AsyncGenerator<RouteEvent, void> {
  if (turn.closeReason) return yield turn;
  let attempt: unknown[] = [];
  for await (const event of route.updates(turn.id, call)) {
    const { values = [], discard, closeReason } = event;
    if (discard) attempt = [];
    for (const value of values) attempt.push(value);
    if (closeReason) Object.assign(turn, outcomeOf({ ...event, closeReason }), { values: joinDeltas(attempt) });
    yield event;
  }
}

/** Waits for the ending of a turn, without showing it. */
export async function loadAnswer(route: RouteClient, turn: PageTurn, call: RouteCall): Promise<void> {
  const updates = updatesOf(route, turn, call);
  while (!(await updates.next()).done);
}

/** The last chunk is a `finish` or an `error`. */
export async function* answerChunks(
  route: RouteClient,
  turn: PageTurn,
  message: MessageChunks,
  call: RouteCall,
): AsyncGenerator<Chunk, void> {
  yield* message.begin(turn.decisions);
  for await (const event of updatesOf(route, turn, call)) {
    const { values = [], discard, closeReason } = event;
    if (discard) {
      const retraction = message.discard();
      // Only a resumption can clear the message.
      if (!retraction && values.some((value) => typeOf(value) !== "error")) throw disconnect("the answer was replaced");
      yield* retraction ?? [];
    }
    message.isFinal ||= closeReason !== undefined;
    turn.hasOutput ||= values.length > 0;
    for (const value of values) yield* message.convert(value);
    if (!closeReason) continue;
    // A stop that has missed this step must still prevent the next. The SDK would then send no approval either.
    const waitsForUser = [...message.openCalls.all.values()].some(({ approvalId }) => approvalId !== undefined);
    yield* message.end(outcomeOf({ ...event, closeReason }), turn.isStopped && !waitsForUser);
  }
}

/** The whole message, of which only the calls that still wait for the page reach `onToolCall`. */
export async function* resumedChunks(
  route: RouteClient,
  exchange: PageTurn[],
  call: RouteCall,
): AsyncGenerator<Chunk, void> {
  yield { type: "start", messageId: answerIdOf(exchange[0]!.id) };
  const waiting = callsForPage(exchange);
  const message = new MessageChunks("page");
  for (const turn of exchange) {
    const hasEnded = turn.closeReason !== undefined;
    for await (const chunk of answerChunks(route, turn, message, call)) {
      const isCall = chunk.type === "tool-input-available" && !chunk.providerExecuted;
      if (isCall && hasEnded && !waiting.includes(chunk.toolCallId!)) yield* withoutCallback(chunk);
      else if (turn === exchange.at(-1) || !isEnd(chunk)) yield chunk;
    }
  }
}

/** The SDK gets the input by way of an error, which the next chunk of the call replaces. */
function withoutCallback(chunk: Chunk): Chunk[] {
  return [
    { ...chunk, type: "tool-input-start" },
    { ...chunk, type: "tool-input-error", providerMetadata: undefined },
  ];
}
