// The public names of `@holdfast/client/ai-sdk`: sources for versions 5 to 7 of the AI SDK, and a transport for the
// `useChat` of version 7. Neither code nor types import the SDK.
export type { ChatEnding } from "./chat_chunks.js";
export { serveChat, type ServeChatOptions } from "./chat_route.js";
export { type HoldfastChatTransport, loadChat, type LoadChatOptions, type LoadedChat } from "./chat_transport.js";
export type { FinishOptions } from "./generation.js";
export { type MessageResult, uiMessagesOf } from "./result_messages.js";
export { textOf, type TextResult } from "./result_text.js";
