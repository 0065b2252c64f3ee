// The public names of `@holdfast/client/ai-sdk`: sources for versions 5 to 7 of the AI SDK, and a transport for the
// `useChat` of version 7. Neither code nor types import the SDK.
export type { ChatEnding } from "./chat_chunks.js";
export { modelMessagesOf, type ModelMessagesOptions } from "./chat_model_messages.js";
export { serveChat, type ServeChatOptions } from "./chat_route.js";
export type { FinishOptions } from "./generation.js";
export { loadChat, type LoadChatOptions, type LoadedChat } from "./page_load.js";
export type { HoldfastChatTransport } from "./page_transport.js";
export type { ConnectedPage } from "./page_watch.js";
export { type MessageResult, uiMessagesOf } from "./result_messages.js";
export { textOf, type TextResult } from "./result_text.js";
