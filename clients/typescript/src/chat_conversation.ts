// A branch as the text messages that every provider accepts: none is blank, and the roles alternate.
import { type Decision, fieldsOf, partsOfInput } from "./chat_layout.js";
import type { StoredTurn } from "./chat_turns.js";
import { contentOf, typeOf, withoutRetracted } from "./chat_values.js";

export interface ChatMessage {
  role: "user" | "assistant";
  content: string;
}

/** The names of the tools, by the id of the call. */
type ToolNames = Map<unknown, unknown>;

/** The turns that a model may get. The last is the question. */
export function withoutRejected(branch: StoredTurn[]): StoredTurn[] {
  const kept: StoredTurn[] = [];
  // The page may continue a refused question, which then remains refused.
  let isDropped = false;
  for (const turn of branch.slice(0, -1)) {
    const { decisions, rejected } = turn;
    if (!decisions) isDropped = Boolean(rejected);
    if (!isDropped) kept.push(decisions && rejected ? { ...turn, decisions: decisions.map(withoutResult) } : turn);
  }
  return [...kept, ...branch.slice(-1)];
}

function withoutResult({ output, ...decision }: Decision): Decision {
  const hasResult = output !== undefined || decision.errorText !== undefined;
  return hasResult ? { ...decision, errorText: "The result was refused." } : decision;
}

/** The values that the model has written. A string in a failed answer may be the application's message for the page. */
export function valuesOfModel({ values, closeReason, finishReason }: StoredTurn): unknown[] {
  const mayHaveMessage = closeReason === "failed" && !finishReason;
  return withoutRetracted(values).filter((value) => !mayHaveMessage || typeof value !== "string");
}

/** Stands in for an answer without content. */
export function noticeOf({ closeReason }: StoredTurn): string {
  return closeReason === "cancelled" ? "[The user stopped this answer.]" : "[There was no answer.]";
}

export const EMPTY_QUESTION = "[Empty message.]";

export function conversationOf(branch: StoredTurn[]): ChatMessage[] {
  const names: ToolNames = new Map();
  const turns = withoutRejected(branch);
  return turns.flatMap((turn): ChatMessage[] => {
    const question: ChatMessage = { role: "user", content: textOfQuestion(turn, names) };
    if (turn === turns.at(-1)) return [question];
    return [question, { role: "assistant", content: textOfAnswer(turn, names) || noticeOf(turn) }];
  });
}

const paragraphs = (texts: string[]) => texts.filter((text) => text.trim()).join("\n\n");

function textOfQuestion({ prompt, input, decisions }: StoredTurn, names: ToolNames): string {
  if (decisions) return paragraphs(decisions.map((decision) => textOfDecision(decision, names))) || "[Continue.]";
  const files = (partsOfInput(input) ?? []).filter(({ type }) => type === "file");
  const notes = files.map(({ mediaType, filename = mediaType }) => `[File: ${JSON.stringify(filename ?? null)}]`);
  return paragraphs([...notes, prompt]) || EMPTY_QUESTION;
}

function textOfDecision({ toolCallId, approved, reason, output, errorText }: Decision, names: ToolNames): string {
  if (errorText !== undefined) return note("Tool error", names.get(toolCallId), errorText);
  if (output !== undefined) return note("Tool result", names.get(toolCallId), output);
  return note(approved ? "Tool call approved" : "Tool call denied", names.get(toolCallId), reason);
}

function textOfAnswer(turn: StoredTurn, names: ToolNames): string {
  const texts: string[] = [];
  let run: unknown[] = [];
  for (const value of valuesOfModel(turn)) {
    const tool = textOfTool(value, names);
    if (!tool) {
      run.push(value);
      continue;
    }
    texts.push(contentOf(run).text, tool);
    run = [];
  }
  return paragraphs([...texts, contentOf(run).text]);
}

/** It knows the chunks of a UI message stream, and the parts of `fullStream`. */
function textOfTool(value: unknown, names: ToolNames): string | undefined {
  const { toolCallId, toolName, input, output, errorText, error, preliminary } = fieldsOf(value);
  if (toolCallId === undefined || preliminary) return undefined;
  if (toolName !== undefined) names.set(toolCallId, toolName);
  const name = names.get(toolCallId);
  switch (typeOf(value)) {
    case "tool-input-available":
    case "tool-call":
      return note("Tool call", name, input);
    case "tool-output-available":
    case "tool-result":
      return note("Tool result", name, output);
    case "tool-input-error":
    case "tool-output-error":
    case "tool-error":
      return note("Tool error", name, errorText ?? error);
    default:
      return undefined;
  }
}

function note(label: string, tool: unknown, value: unknown): string {
  const name = typeof tool === "string" ? tool : "unknown";
  return value === undefined || value === null ? `[${label}: ${name}]` : `[${label}: ${name} ${JSON.stringify(value)}]`;
}
