// Finds the answers to questions: in their records, or else in their buffers.
import { incarnationOf } from "./message.js";
import { type Buffered, loadBuffers } from "./chat_buffers.js";
import {
  type Asked,
  bufferOf,
  isInherited,
  type Outcome,
  outcomeOf,
  type Question,
  SUBSTITUTE,
} from "./chat_layout.js";
import type { ChatLog } from "./chat_log.js";
import { type AnswerContent, contentOf } from "./chat_values.js";

/** A question, and its answer so far. It has no `closeReason` while that is queued or running. */
export interface Turn extends Question, AnswerContent, Partial<Outcome> {
  /** The offsets before and after the question, for `before` and `after`. */
  offset: string;
  next: string;
}

/** A question with the values of its answer in their order. It is also what the route sends to a page. */
export interface StoredTurn extends Question, Partial<Outcome> {
  values: unknown[];
}

export interface LoadedTurn {
  asked: Asked;
  values: unknown[];
  outcome?: Outcome;
  /** The incarnation of the buffer that had the values. */
  attempt?: string;
  /** Absent if the turn has a record or a substitute. */
  buffer?: Buffered;
}

export function turnOf({ asked: { question, offset, next }, values, outcome }: LoadedTurn): Turn {
  return { ...question, ...contentOf(values), ...outcome, offset, next };
}

export function storedTurnOf({ asked, values, outcome }: LoadedTurn): StoredTurn {
  return { ...asked.question, values, ...outcome };
}

/**
 * Whether the close of a buffer is the ending of its turn. Any other is followed by a record, for which readers wait:
 * a fork or an export after an ending then contains the answer. A buffer that a late stop has created is ignored.
 */
export function isEnding({ token }: Asked, closeReason: Outcome["closeReason"]): boolean {
  return !token || closeReason === "abandoned";
}

/** The log must reach back to the questions. It makes no request if it has all their records. */
export async function loadTurns(log: ChatLog, questions: Asked[]): Promise<LoadedTurn[]> {
  const { chat } = log.call;
  const unrecorded = () => questions.filter((asked) => !log.recordOf(asked));
  while (log.isBehind && unrecorded().length > 0) await log.readNewer();
  const streams = unrecorded().flatMap((asked) => [bufferOf(chat, asked), bufferOf(chat, asked) + SUBSTITUTE]);
  const buffers = await loadBuffers(log.call, streams);
  const mayBeFolded = (asked: Asked) => {
    const { values, closeReason } = buffers.get(bufferOf(chat, asked))!;
    return asked.token && (values.length === 0 || closeReason);
  };
  if (unrecorded().some(mayBeFolded)) await log.refresh();

  return questions.map((asked): LoadedTurn => {
    const record = log.recordOf(asked);
    if (record) return { asked, values: record.values, outcome: outcomeOf(record), attempt: record.attempt };
    const substitute = buffers.get(bufferOf(chat, asked) + SUBSTITUTE)!;
    if (substitute.closeReason) {
      return { asked, values: substitute.values, outcome: { closeReason: substitute.closeReason } };
    }
    if (isInherited(chat, asked)) return { asked, values: [], outcome: { closeReason: "abandoned" } };
    const buffer = buffers.get(bufferOf(chat, asked))!;
    const { values, offset, closeReason, isTrimmed } = buffer;
    const outcome = closeReason && isEnding(asked, closeReason) ? { closeReason } : undefined;
    return { asked, values, outcome, attempt: offset && !isTrimmed ? incarnationOf(offset) : undefined, buffer };
  });
}
