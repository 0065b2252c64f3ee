// The UI messages of a result of the AI SDK, as the source of a response.
// Their chunks lack the provider's finish reason and its error, so the ending is decided from the parts that they are
// made of.
import { type FinishOptions, Generation, notUnderstood, retried } from "./generation.js";
import { hasUnknownReason, type Part } from "./parts.js";

/** The result of `streamText()`, with the option and chunk types of the installed SDK. */
export interface MessageResult<Options, Chunk> {
  toUIMessageStream(options?: Options): ReadableStream<Chunk>;
}

interface StreamOptions extends FinishOptions {
  messageMetadata?: (event: { part: Part }) => unknown;
}

/**
 * The chunks of `result.toUIMessageStream(options)`. The stream fails after its last chunk unless the provider has
 * finished. Store it as `application/json`.
 */
export function uiMessagesOf<Options, Chunk>(
  result: MessageResult<Options, Chunk>,
  options?: Options & FinishOptions,
): ReadableStream<Chunk>;
/** Applies the option to a UI message stream whose result is not available, such as that of `createAgentUIStream()`. */
export function uiMessagesOf<Chunk>(
  stream: ReadableStream<Chunk>,
  options: { acceptUnknownFinishReason: true },
): ReadableStream<Chunk>;
export function uiMessagesOf(
  source: MessageResult<StreamOptions, Part> | ReadableStream<Part>,
  options: StreamOptions = {},
): ReadableStream<Part> {
  if (typeof (source as MessageResult<StreamOptions, Part>)?.toUIMessageStream === "function") {
    return messagesOfResult(source as MessageResult<StreamOptions, Part>, options);
  }
  if (typeof (source as ReadableStream)?.getReader !== "function") throw notUnderstood("it has no toUIMessageStream()");
  if (!options.acceptUnknownFinishReason) {
    throw new TypeError("a stream has no raw finish reason; pass the result of streamText() instead");
  }
  return relay(source as ReadableStream<Part>, withoutUnknownReason);
}

function messagesOfResult(result: MessageResult<StreamOptions, Part>, options: StreamOptions): ReadableStream<Part> {
  const { acceptUnknownFinishReason, ...sdkOptions } = options;
  const generation = new Generation({ acceptUnknownFinishReason });
  // The length of the text and reasoning that a reader shows: now, and at the beginning of the step.
  let shown = 0;
  let shownBeforeStep = 0;
  const chunks = result.toUIMessageStream({
    ...sdkOptions,
    // The SDK calls this for each part before it converts it. A second stream would not work with a single-consumer
    // result.
    messageMetadata({ part }) {
      generation.observe(part);
      if (part.type === "start-step") shownBeforeStep = shown;
      if (part.type === "reset-step") shown = shownBeforeStep;
      if (part.type === "text-delta" || part.type === "reasoning-delta") shown += part.text?.length ?? 0;
      return sdkOptions.messageMetadata?.({ part });
    },
  });
  return relay(
    chunks,
    (chunk) => (generation.failure ? chunk : withoutUnknownReason(chunk)),
    async () => {
      generation.requireFinished();
      const kept = await generation.keptOutput(result, ["text", "reasoning"]);
      if (kept !== undefined && kept.length < shown) throw retried();
    },
  );
}

/** The reason is optional. Without it, `respond()` accepts the chunk, also after a merge or as a server-sent event. */
function withoutUnknownReason(chunk: Part): Part {
  if (!hasUnknownReason(chunk)) return chunk;
  const finish = { ...chunk };
  delete finish.finishReason;
  return finish;
}

/** It does not read ahead, because the error of `verify` would discard the queued chunks. */
function relay(
  chunks: ReadableStream<Part>,
  convert: (chunk: Part) => Part,
  verify?: () => Promise<void>,
): ReadableStream<Part> {
  const reader = chunks.getReader();
  return new ReadableStream<Part>(
    {
      async pull(controller) {
        const { done, value } = await reader.read();
        if (!done) return controller.enqueue(convert(value));
        await verify?.();
        controller.close();
      },
      cancel: (reason) => reader.cancel(reason),
    },
    { highWaterMark: 0 },
  );
}
