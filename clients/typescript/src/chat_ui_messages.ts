// Builds the UI messages of the AI SDK from stored turns, with the SDK's own reader.
import { answerIdOf, type Audience, MessageChunks } from "./chat_chunks.js";
import { type Decision, fieldsOf, isDecision, partsOfInput, type Question } from "./chat_layout.js";
import type { StoredTurn } from "./chat_turns.js";
import type { Chunk } from "./chat_values.js";

export interface UiPart {
  type: string;
  [field: string]: unknown;
}

/** What this package reads of a `UIMessage`. */
export interface UiMessage {
  id: string;
  role: string;
  parts: readonly UiPart[];
  metadata?: unknown;
}

/** `readUIMessageStream` of `ai`. */
export type ReadMessages<Message, SdkChunk> = (options: { stream: ReadableStream<SdkChunk> }) => AsyncIterable<Message>;

export type BuildMessage = (chunks: Chunk[]) => Promise<UiMessage>;

export function builderOf<Message, SdkChunk>(read: ReadMessages<Message, SdkChunk>): BuildMessage {
  if (typeof read !== "function") throw new TypeError("pass readUIMessageStream of the package ai as an option");
  return async (chunks) => {
    const stream = new ReadableStream<SdkChunk>({
      start(controller) {
        for (const chunk of chunks) controller.enqueue(chunk as SdkChunk);
        controller.close();
      },
    });
    let message: Message | undefined;
    for await (const snapshot of read({ stream })) message = snapshot;
    if (!message) throw new TypeError("readUIMessageStream has yielded no message");
    return message as unknown as UiMessage;
  };
}

/** Whether the SDK can show the part in a user's message, and pass it to a model. */
export function isUserPart({ type, text, url, mediaType }: Record<string, unknown>): boolean {
  if (type === "text") return typeof text === "string";
  if (type === "file") return typeof mediaType === "string" && typeof url === "string" && /^[a-z][\w+.-]*:/i.test(url);
  return typeof type === "string" && type.startsWith("data-");
}

export function messageOfQuestion({ id, prompt, input }: Question): UiMessage {
  const parts = partsOfInput(input)?.filter(isUserPart) as UiPart[] | undefined;
  const { metadata } = parts ? fieldsOf(input) : {};
  return {
    id,
    role: "user",
    parts: parts ?? [{ type: "text", text: prompt }],
    ...(metadata !== undefined && { metadata }),
  };
}

/** What a page has decided about the answer before its question, without continuing that answer. */
function decisionsBefore(question: Question | undefined): Decision[] {
  const { decisions } = partsOfInput(question?.input) ? fieldsOf(question?.input) : {};
  return Array.isArray(decisions) ? decisions.filter(isDecision) : [];
}

/** The answer to a question, with those to the decisions that continue it. `next` is the question that follows. */
export function messageOfAnswer(
  exchange: StoredTurn[],
  next: Question | undefined,
  audience: Audience,
  build: BuildMessage,
): Promise<UiMessage> {
  const message = new MessageChunks(audience);
  const chunks = exchange.flatMap((turn) => message.replay(turn));
  const settled = next ? message.settle(decisionsBefore(next)) : [];
  return build([{ type: "start", messageId: answerIdOf(exchange[0]!.id) }, ...chunks, ...settled]);
}

export const isTool = ({ type }: UiPart): boolean => type.startsWith("tool-") || type === "dynamic-tool";

/** Each step but the first begins with its `step-start`. */
export function stepsOf(parts: readonly UiPart[]): UiPart[][] {
  const steps: UiPart[][] = [[]];
  for (const part of parts) {
    if (part.type === "step-start") steps.push([]);
    steps.at(-1)!.push(part);
  }
  return steps;
}
