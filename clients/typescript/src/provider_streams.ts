// The events of the SDKs of OpenAI and Anthropic. Their loops end normally if a gateway ends the stream early.
import { requireFinished } from "./finish_reasons.js";

/** A chunk of Chat Completions, an event of the Responses API, or one of Anthropic's Messages API. */
interface Event {
  object?: unknown;
  choices?: { index?: number; delta?: { content?: unknown; refusal?: unknown }; finish_reason?: string | null }[];
  type?: unknown;
  sequence_number?: unknown;
  response?: { incomplete_details?: { reason?: string } | null };
  message?: { role?: unknown };
  delta?: string | { type?: string; text?: unknown; stop_reason?: string | null };
}

const RESPONSE_TEXTS: unknown[] = ["response.output_text.delta", "response.refusal.delta"];

const choiceOf = ({ choices }: Event) => (Array.isArray(choices) ? choices.find((each) => !each?.index) : undefined);

/** The text that an event adds to the answer. It is empty for any other value. */
export function textOfProvider(value: unknown): string {
  const event = (value ?? {}) as Event;
  const { type, delta } = event;
  let text = choiceOf(event)?.delta?.content || choiceOf(event)?.delta?.refusal;
  if (RESPONSE_TEXTS.includes(type)) text = delta;
  if (type === "content_block_delta" && typeof delta === "object" && delta?.type === "text_delta") text = delta.text;
  return typeof text === "string" ? text : "";
}

/** Whether an event has text, reasoning or a tool call. */
export function hasContent(value: unknown): boolean {
  const event = value as Event & { item?: { type?: unknown }; content_block?: { type?: unknown } };
  const delta: Record<string, unknown> = { ...choiceOf(event)?.delta, role: undefined };
  const block = (event.item ?? event.content_block)?.type ?? "text";
  const hasDelta = Object.values(delta).some((field) => (Array.isArray(field) ? field.length > 0 : field));
  return textOfProvider(event) !== "" || hasDelta || (block !== "text" && block !== "message");
}

/** Whether only a provider's stream has this event. The first chunk of Azure has an empty `object`. */
function isProof(event: Event): boolean {
  const { object, choices, type, sequence_number, message } = event;
  if (Array.isArray(choices)) return object === "chat.completion.chunk" || object === "" || !!choiceOf(event)?.delta;
  if (type === "message_start") return message?.role === "assistant";
  // llama.cpp sends no sequence numbers.
  if (RESPONSE_TEXTS.includes(type) || (type === "response.created" && event.response)) return true;
  return typeof type === "string" && type.startsWith("response.") && sequence_number !== undefined;
}

function finishReasonOf(event: Event): string | null | undefined {
  const { type, delta, response } = event;
  if (type === "response.completed") return "stop";
  if (type === "response.failed") return "failed";
  if (type === "response.incomplete") return response?.incomplete_details?.reason ?? "unknown";
  if (type === "message_delta" && typeof delta === "object") return delta?.stop_reason;
  return choiceOf(event)?.finish_reason;
}

export class ProviderWatcher {
  #isOfProvider = false;
  #finishReason: string | undefined;

  /** Returns whether the chunk is an event of a provider. */
  observe(chunk: unknown): boolean {
    if (typeof chunk !== "object" || chunk === null || chunk instanceof Uint8Array) return false;
    this.#isOfProvider ||= isProof(chunk);
    if (!this.#isOfProvider) return false;
    // The source may chain several calls of the model.
    if (textOfProvider(chunk)) this.#finishReason = undefined;
    this.#finishReason = finishReasonOf(chunk) || this.#finishReason;
    return true;
  }

  /** Call it when the source has ended. */
  requireFinished(): void {
    if (this.#isOfProvider) requireFinished(this.#finishReason);
  }
}
