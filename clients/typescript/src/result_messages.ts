// The UI messages of a result of the AI SDK, as the source of a response.
// Their chunks lack the provider's finish reason and its error, so the ending is decided from the parts that they are
// made of.
import { type FinishOptions, Generation, notUnderstood, retried } from "./generation.js";
import { hasUnknownReason, type Part } from "./parts.js";
import { partsOf } from "./result_text.js";

/** The result of `streamText()`, with the option and chunk types of the installed SDK. */
export interface MessageResult<Options, Chunk> {
  toUIMessageStream(options?: Options): ReadableStream<Chunk>;
}

type Convert = (options: { stream: ReadableStream<Part> }) => ReadableStream<Part>;

interface StreamOptions extends FinishOptions {
  toUIMessageStream?: Convert;
  messageMetadata?: (event: { part: Part }) => unknown;
}

/**
 * The chunks of `toUIMessageStream({ stream: result.stream, ...options })`, which is the function of version 7. The
 * stream fails after its last chunk unless the provider has finished. Store it as `application/json`.
 */
export function uiMessagesOf<Converter extends (options: never) => ReadableStream<unknown>>(
  result: { readonly stream: object },
  options: { toUIMessageStream: Converter } & NoInfer<Omit<Parameters<Converter>[0], "stream">> & FinishOptions,
): ReturnType<Converter>;
/** The same with the method `result.toUIMessageStream(options)`, which version 7 deprecates. */
export function uiMessagesOf<Options, Chunk>(
  result: MessageResult<Options, Chunk>,
  options?: Options & FinishOptions,
): ReadableStream<Chunk>;
/** Applies the option to a UI message stream whose result is not available, such as that of `createAgentUIStream()`. */
export function uiMessagesOf<Chunk>(
  stream: ReadableStream<Chunk>,
  options: { acceptUnknownFinishReason: true },
): ReadableStream<Chunk>;
export function uiMessagesOf(source: object, options: StreamOptions = {}): ReadableStream<Part> {
  if (options.toUIMessageStream || typeof (source as MessageResult<unknown, Part>)?.toUIMessageStream === "function") {
    return messagesOfResult(source as MessageResult<StreamOptions, Part>, options);
  }
  if (typeof (source as ReadableStream)?.getReader !== "function") throw notUnderstood("it has no toUIMessageStream()");
  if (!options.acceptUnknownFinishReason) {
    throw new TypeError("a stream has no raw finish reason; pass the result of streamText() instead");
  }
  return relay(source as ReadableStream<Part>, withoutUnknownReason);
}

function messagesOfResult(result: MessageResult<StreamOptions, Part>, options: StreamOptions): ReadableStream<Part> {
  const { acceptUnknownFinishReason, toUIMessageStream, ...sdkOptions } = options;
  const generation = new Generation({ acceptUnknownFinishReason });
  // The length of the text and reasoning that a reader shows: now, and at the beginning of the step.
  let shown = 0;
  let shownBeforeStep = 0;
  function observe(part: Part): Part {
    generation.observe(part);
    if (part.type === "start-step") shownBeforeStep = shown;
    if (part.type === "reset-step") shown = shownBeforeStep;
    if (part.type === "text-delta" || part.type === "reasoning-delta") shown += part.text?.length ?? 0;
    return part;
  }
  // The method calls this for each part before it converts it. A second stream would not work with a single-consumer
  // result.
  function messageMetadata({ part }: { part: Part }): unknown {
    observe(part);
    return sdkOptions.messageMetadata?.({ part });
  }
  const parts = toUIMessageStream && partsOf(result);
  if (toUIMessageStream && !parts) throw notUnderstood("it has no stream");
  const chunks =
    toUIMessageStream && parts
      ? toUIMessageStream({ ...sdkOptions, stream: relay(parts, observe) })
      : result.toUIMessageStream({ ...sdkOptions, messageMetadata });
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
