// The public names of `@holdfast/client/ai-sdk`: sources for versions 5 to 7 of the AI SDK. Neither code nor types
// import it.
export type { FinishOptions } from "./generation.js";
export { type MessageResult, uiMessagesOf } from "./result_messages.js";
export { textOf, type TextResult } from "./result_text.js";
