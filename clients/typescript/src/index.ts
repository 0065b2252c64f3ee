// The public names of the package.
export { HoldfastError } from "./error.js";
export type { Follow, FollowOptions, Position, Positions, ReadOptions, Update } from "./follow.js";
export type { History, HistoryOptions } from "./history.js";
export { Holdfast } from "./holdfast.js";
export type { Message } from "./message.js";
export type { TokenSource } from "./token.js";
export type { HoldfastOptions } from "./transport.js";
export type { ErrorListener, Failure, Handler, HandlerContext, Wake, WakeStream } from "./wake.js";
export type { Webhook, WebhookOptions, WebhookRequest, WebhookResult } from "./webhook.js";
export type { WorkOptions } from "./work.js";
