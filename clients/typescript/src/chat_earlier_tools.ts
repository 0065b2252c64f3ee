// Keeps the tools of discarded attempts in an answer. Otherwise neither the user nor the next model would learn of
// their effects.
import { fieldsOf } from "./chat_layout.js";
import { canonicalJson, type Entry } from "./chat_steps.js";
import { OpenCalls } from "./chat_tool_calls.js";
import { typeOf } from "./chat_values.js";

const BOUNDARY = { type: "start-step" };

/** They follow the values, so that a reader of the buffer continues in the record. */
export function withEarlierTools(values: unknown[], entries: Entry[]): unknown[] {
  const tools = new Map(entries.flatMap(({ tool }) => (tool ? [[tool.key, tool.chunks]] : [])));
  if (tools.size === 0) return values;
  const reported = values
    .filter((value) => typeOf(value) === "tool-output-available")
    .map((value) => canonicalJson(fieldsOf(value).output));
  const missing = [...tools.values()].filter((chunks) => {
    const index = reported.indexOf(canonicalJson(chunks.at(-1)?.output));
    if (index >= 0) reported.splice(index, 1);
    return index < 0;
  });
  // An output alone belongs to an approved call of the previous turn.
  const outputs = missing.filter((chunks) => chunks.length === 1).flat();
  // The last attempt may have used the same ids.
  const calls = missing
    .filter((chunks) => chunks.length > 1)
    .flatMap((chunks, index) =>
      chunks.map((chunk) => ({ ...chunk, toolCallId: `${chunk.toolCallId}-earlier-${index}` })),
    );
  // The AI SDK looks for open calls in the last step, and takes finished ones there for a reason to continue.
  const open = OpenCalls.after([{ id: "", prompt: "", values, closeReason: "complete" }]);
  const boundary = calls.length > 0 && open.all.size === 0 ? [BOUNDARY] : [];
  return [...values, ...outputs, ...boundary, ...calls, ...boundary];
}
