// The tool calls of one message of the assistant that have no result. The message is the answer to a question, with
// the answers to the decisions that continue it.
import type { Decision } from "./chat_layout.js";
import type { StoredTurn } from "./chat_turns.js";
import { type Chunk, typeOf, withoutRetracted } from "./chat_values.js";

export interface OpenCall {
  readonly hasInput: boolean;
  readonly isOfProvider?: boolean;
  readonly approvalId?: unknown;
  readonly approved?: unknown;
}

const ENDS = ["tool-output-available", "tool-output-error", "tool-output-denied", "tool-input-error"];

export class OpenCalls {
  /** By the id of the call. */
  readonly all: Map<string, OpenCall>;

  constructor(calls: Iterable<[string, OpenCall]> = []) {
    this.all = new Map(calls);
  }

  static after(turns: StoredTurn[]): OpenCalls {
    const calls = new OpenCalls();
    for (const { decisions = [], values, closeReason } of turns) {
      for (const chunk of [...calls.chunksOf(decisions), ...withoutRetracted(values)]) {
        if (typeof typeOf(chunk) === "string") calls.observe(chunk as Chunk);
      }
      // The effect of a call that was interrupted is unknown, so it must not run again.
      if (closeReason !== "complete") calls.all.clear();
    }
    return calls;
  }

  observe({ type, toolCallId: id = "", approvalId, approved, preliminary, providerExecuted }: Chunk): void {
    const call = this.all.get(id);
    if (type === "tool-input-start" || type === "tool-input-available") {
      this.all.set(id, { hasInput: type === "tool-input-available", isOfProvider: providerExecuted === true });
    } else if (type === "tool-approval-request" && call) {
      this.all.set(id, { ...call, approvalId });
    } else if (type === "tool-approval-response") {
      for (const [key, each] of this.all) if (each.approvalId === approvalId) this.all.set(key, { ...each, approved });
    } else if (ENDS.includes(type) && !preliminary) {
      this.all.delete(id);
    }
  }

  /** Whether the call waits for this decision. */
  accepts({ toolCallId, approved }: Decision): boolean {
    const call = this.all.get(toolCallId);
    if (!call?.hasInput) return false;
    return approved === undefined || (call.approvalId !== undefined && call.approved === undefined);
  }

  /** The chunks that apply the decisions to a UI message. */
  chunksOf(decisions: Decision[]): Chunk[] {
    const accepted = decisions.filter((decision) => this.accepts(decision));
    return accepted.flatMap(({ toolCallId, approved, reason, output, errorText }) => {
      const { approvalId } = this.all.get(toolCallId)!;
      const chunks: Chunk[] = [];
      if (approved !== undefined) chunks.push({ type: "tool-approval-response", approvalId, approved, reason });
      if (errorText !== undefined) chunks.push({ type: "tool-output-error", toolCallId, errorText });
      else if (output !== undefined) chunks.push({ type: "tool-output-available", toolCallId, output });
      return chunks;
    });
  }
}

/** Groups the turns of a branch by the question that their answers belong to. Leading decisions have none. */
export function exchangesOf<T extends StoredTurn>(branch: T[]): [T, ...T[]][] {
  const exchanges: [T, ...T[]][] = [];
  for (const turn of branch) {
    if (turn.decisions) exchanges.at(-1)?.push(turn);
    else exchanges.push([turn]);
  }
  return exchanges;
}
