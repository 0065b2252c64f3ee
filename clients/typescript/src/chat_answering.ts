// The job of one question: it runs the response, folds it into the chat, and removes what has served it.
import { cancelOwn } from "./cancel.js";
import { hasCode, isAnonymousDenial, messageOf } from "./error.js";
import { CutShort, FailResponse, rejectionOf } from "./failure.js";
import { type Job, scopeOf } from "./job.js";
import { asProse } from "./parts.js";
import { respond } from "./respond.js";
import type { RespondOptions, Supervisor } from "./responding.js";
import type { Source } from "./source.js";
import type { ErrorListener } from "./wake.js";
import type { Writing } from "./writer.js";
import { branchOf } from "./chat_branch.js";
import { loadBuffers } from "./chat_buffers.js";
import { type ChatMessage, conversationOf } from "./chat_conversation.js";
import { fold, lifetimeOf, storeEnding } from "./chat_folding.js";
import { type Asked, bufferOf, earlyStopOf, isInherited, type Question, SUBSTITUTE } from "./chat_layout.js";
import { type ChatCall, ChatLog } from "./chat_log.js";
import { loadUnlessDeleted } from "./chat_reader.js";
import { type FailureDetails, type Once, Steps } from "./chat_steps.js";
import { type LoadedTurn, loadTurns, type StoredTurn, storedTurnOf } from "./chat_turns.js";
import { FINAL_MARK } from "./chat_values.js";
import { appendValue, callOf, deleteStreams, headOf, SCRATCH_TTL_SECONDS } from "./chat_writes.js";

/** The question that `generate` answers. */
export interface QuestionContext extends Question {
  /** The name of its chat. */
  chat: string;
  /** Its branch as it is stored. The last turn is the question itself. */
  turns: StoredTurn[];
  once: Once;
  job: Job;
}

type Output = ReturnType<Extract<Source<unknown>, (signal: AbortSignal) => unknown>>;

/** Calls the model. `messages` ends with the question. The result is that of a source of `respond()`. */
export type Generate = (messages: ChatMessage[], signal: AbortSignal, question: QuestionContext) => Output;

/** What the jobs of one call of `answer()` share. */
export interface Answerer {
  client: Writing;
  subscription: string;
  generate: Generate;
  turns: number;
  response: Pick<RespondOptions, "contentType" | "maxAttempts" | "retryAfterTools">;
  onError: ErrorListener;
}

/** The statuses with which a provider refuses the content of a request. */
const BAD_CONTENT = [400, 413, 415, 422];
const ERROR_CHARACTERS = 2000;

export class Answering {
  readonly #answerer: Answerer;
  readonly #call: ChatCall;
  readonly #asked: Asked;
  readonly #job: Job;
  readonly #buffer: string;
  readonly #steps: Steps;

  constructor(answerer: Answerer, call: ChatCall, asked: Asked, job: Job) {
    this.#answerer = answerer;
    this.#call = call;
    this.#asked = asked;
    this.#job = job;
    this.#buffer = bufferOf(call.chat, asked);
    this.#steps = new Steps(call, asked);
  }

  async run(): Promise<void> {
    const asked = this.#asked;
    const earlyStop = earlyStopOf(this.#call.chat, asked.question.id);
    const substitute = this.#buffer + SUBSTITUTE;
    const [log, streams] = await Promise.all([
      ChatLog.open(this.#call, this.#answerer.turns + 1),
      loadBuffers(this.#call, [earlyStop, substitute]),
    ]);
    const isStopped = Boolean(streams.get(earlyStop)!.closeReason);
    const isSubstituted = Boolean(streams.get(substitute)!.closeReason);
    // The wake has read this question in advance, and its chat may be gone.
    const hasChat = log.owns(asked) && (isSubstituted || (await this.#answerUnlessDeleted(log, isStopped)));
    await this.#steps.end();
    const scratch = [this.#steps.stream];
    // Without a token, the name may belong to a question of the chat's successor.
    if (asked.token || (!hasChat && !(await headOf(this.#call, this.#call.chat)))) scratch.push(this.#buffer);
    if (asked.token && !hasChat) scratch.push(substitute);
    if (isStopped && hasChat) scratch.push(earlyStop);
    await this.#remove(scratch);
  }

  /** Returns whether the chat still exists. */
  async #answerUnlessDeleted(log: ChatLog, isStopped: boolean): Promise<boolean> {
    const asked = this.#asked;
    try {
      // Offsets sort as text.
      await log.findLast(({ offset }) => offset <= asked.offset);
      if (log.recordOf(asked) || isInherited(log.call.chat, asked)) return true;
      if (await this.#respond(log, isStopped)) {
        await storeEnding(log, asked, { values: [], outcome: { closeReason: isStopped ? "cancelled" : "failed" } });
      } else if (!asked.token) {
        // This finds a deletion.
        await log.refresh();
      } else if (!log.recordOf(asked)) {
        await fold(log, asked, (error) => this.#report(error));
      }
      const record = log.messageOfRecord(asked);
      if (record?.offset === asked.next) scopeOf(this.#job).handledUpTo = record.next;
      return true;
    } catch (error) {
      if (await log.exists()) throw error;
      scopeOf(this.#job).dismiss(this.#buffer);
      return false;
    }
  }

  /** Ends the response. Returns whether that is impossible, because its name is unusable. */
  async #respond(log: ChatLog, isStopped: boolean): Promise<boolean> {
    const { client, response } = this.#answerer;
    const scope = scopeOf(this.#job);
    // The later questions of a parked chat would never be answered.
    scope.mayPark = false;
    const headers = this.#asked.token ? lifetimeOf(log) : {};
    const source = asProse((signal: AbortSignal) => this.#generate(log, signal));
    try {
      if (isStopped) {
        const ttlSeconds = this.#asked.token ? SCRATCH_TTL_SECONDS : undefined;
        await cancelOwn(client.send, this.#buffer, { ttlSeconds }, callOf(this.#call));
      } else {
        await respond(client, this.#buffer, source, { ...response, headers, job: this.#job }, this.#supervisorOf(log));
      }
      return false;
    } catch (error) {
      // A timeout or a lost lease must be reported at once.
      if (this.#job.signal.aborted) throw error;
      await log.refresh();
      const [turn] = await loadTurns(log, [this.#asked]);
      const isUnusable =
        !turn!.outcome && (scope.isUnusable(this.#buffer) || (isStopped && hasCode(error, "stream_gone")));
      if (!turn!.outcome && !isUnusable) throw error;
      scope.dismiss(this.#buffer);
      if (isUnusable) this.#report(error);
      return isUnusable;
    }
  }

  /** The reads are part of the source, so that their errors count as attempts and finally end the answer. */
  async #generate(log: ChatLog, signal: AbortSignal): Promise<Awaited<Output>> {
    const asked = this.#asked;
    // This must follow the claim. An earlier attempt may have folded and removed the buffer since the first read, and
    // readers rely on the check for a trim: see chat_updates.ts.
    const isDeleted = !(await log.exists());
    if (isDeleted || log.recordOf(asked) || log.hasLost(asked)) throw new Obsolete();
    const branch = await branchOf(log, asked, this.#answerer.turns);
    const earlier = log.questions.filter(({ offset }) => offset < asked.offset);
    const loaded = await loadTurns(log, earlier);
    for (const turn of loaded) if (!turn.outcome) await this.#abandon(log, turn);
    const turns = [...loaded.filter((turn) => branch.includes(turn.asked)), { asked, values: [] }].map(storedTurnOf);
    const context = {
      ...asked.question,
      chat: log.call.chat,
      turns,
      once: this.#steps.onceFor(signal, () => this.#removeLateSteps()),
      job: this.#job,
    };
    const output = await this.#answerer.generate(conversationOf(turns), signal, context);
    this.#steps.beginOutput();
    return output;
  }

  /** Jobs run in order, so that of this earlier question was skipped, and its readers would wait for ever. */
  async #abandon(log: ChatLog, turn: LoadedTurn): Promise<void> {
    const { asked, buffer } = turn;
    const outcome = { closeReason: buffer?.closeReason ?? "abandoned" };
    turn.outcome = await storeEnding(log, asked, { ...turn, outcome, end: turn.attempt && buffer?.offset });
    if (asked.token) await this.#remove([bufferOf(log.call.chat, asked), new Steps(log.call, asked).stream]);
  }

  /** The job may have ended while a step of this attempt was running, and nothing else would remove its result. */
  async #removeLateSteps(): Promise<void> {
    const call = { ...this.#call, signal: undefined };
    const turns = await loadUnlessDeleted(ChatLog.at(call, this.#asked.next), [this.#asked]);
    if (!turns || turns[0]!.outcome) await deleteStreams(call, this.#answerer.client.send, [this.#steps.stream]);
  }

  #supervisorOf(log: ChatLog): Supervisor {
    return {
      finalMark: this.#asked.token && FINAL_MARK,
      protects: (result) => this.#steps.protects(result),
      approvedCalls: (this.#asked.question.decisions ?? [])
        .filter(({ approved, output, errorText }) => approved && output === undefined && errorText === undefined)
        .map(({ toolCallId }) => toolCallId),
      guardedCalls: () => this.#steps.unreported,
      isObsolete: async () => !(await log.exists()) || log.recordOf(this.#asked) !== undefined,
      beforeFailure: async (error, hasOutput) => {
        if (error instanceof Obsolete) return;
        // An earlier attempt may have stored other details, and died before its close.
        await this.#steps.storeFailure(detailsOf(error, hasOutput));
        if (!(error instanceof FailResponse)) await this.#keepError(error);
      },
    };
  }

  /** The message of an exception may be secret, so it is kept where no reader of the chat has access. */
  async #keepError(error: unknown): Promise<void> {
    const { subscription } = this.#answerer;
    const message = [...messageOf(error)].slice(0, ERROR_CHARACTERS).join("");
    const value = { chat: this.#call.chat, id: this.#asked.question.id, error: message };
    const headers = { "stream-create": "true", "stream-retention-age": String(SCRATCH_TTL_SECONDS) };
    // `onError` gets the error in any case, and the answer must end.
    await appendValue(this.#call, `wake/${subscription}.errors`, value, { headers }).catch(() => {});
  }

  async #remove(streams: string[]): Promise<void> {
    await deleteStreams(this.#call, this.#answerer.client.send, streams).catch((error: unknown) => {
      // Their lifetime removes them, and no retry would.
      if (!hasCode(error, "forbidden") && !isAnonymousDenial(error)) throw error;
      this.#report(error);
    });
  }

  #report(error: unknown): void {
    this.#answerer.onError(error, this.#call.chat);
  }
}

/** The question needs no model any more. */
class Obsolete extends FailResponse {}

function detailsOf(error: unknown, hasOutput: boolean): FailureDetails {
  if (error instanceof CutShort) return { finishReason: error.finishReason };
  const isRefused = error instanceof FailResponse || BAD_CONTENT.includes(rejectionOf(error) ?? 0);
  return isRefused && !hasOutput ? { rejected: true } : {};
}
