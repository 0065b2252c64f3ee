// Loads a chat for `useChat`.
import { exchangesOf } from "./chat_tool_calls.js";
import { builderOf, type ReadMessages } from "./chat_ui_messages.js";
import { randomId } from "./random_id.js";
import { needsReplay } from "./page_questions.js";
import { RouteClient, type RouteOptions } from "./page_route_client.js";
import { HoldfastChatTransport } from "./page_transport.js";
import { Tree } from "./page_tree.js";

export interface LoadChatOptions<Message, SdkChunk> extends RouteOptions {
  /** The function of this name from `ai`, which builds the earlier messages. */
  readUIMessageStream: ReadMessages<Message, SdkChunk>;
  /** Aborts the loading, and has no effect on the transport. */
  signal?: AbortSignal;
}

/** Pass all of it to `useChat`, with `resume: true`. */
export interface LoadedChat<Message, SdkChunk> {
  /** New for each call, because the hook keeps its messages for as long as its id stays the same. */
  id: string;
  messages: Message[];
  transport: HoldfastChatTransport<SdkChunk, Message>;
}

/** Loads the last turns of the chat that `serveChat()` serves at this URL, and creates its transport. */
export async function loadChat<Message, SdkChunk>(
  url: string,
  options: LoadChatOptions<Message, SdkChunk>,
): Promise<LoadedChat<Message, SdkChunk>> {
  const { signal } = options;
  const build = builderOf(options.readUIMessageStream);
  // An SDK without this chunk ignores it, and would show the text of all attempts.
  const probe = await build([{ type: "text-start", id: "probe" }, { type: "reset-step" }]);
  if (probe.parts.length > 0) {
    throw new TypeError("loadChat() needs version 7 of the AI SDK, with the chunk reset-step");
  }

  const route = new RouteClient(url, options);
  const page = await route.turns({}, { signal });
  const tree = new Tree(build);
  tree.addNewer(page);
  tree.before = page.before;
  // The branch of the latest question may have few of the last turns. A few edits are not worth another request.
  await tree.loadUntil(route, tree.latest, page.turns.length / 2, signal);
  tree.show(tree.latest);
  const messages = await tree.messagesOf(tree.branch());
  const exchange = exchangesOf(tree.branch()).at(-1);
  if (exchange && needsReplay(exchange, messages.at(-1)!)) tree.toReplay = tree.tip;
  return { id: randomId(), messages: messages as Message[], transport: new HoldfastChatTransport(route, tree) };
}
