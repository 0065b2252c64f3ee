// The public names of the package.
export type { CancelOptions } from "./cancel.js";
export { HoldfastError } from "./error.js";
export type { Follow, FollowOptions, Position, Positions, ReadOptions, Update } from "./follow.js";
export type { History, HistoryOptions } from "./history.js";
export { Holdfast } from "./holdfast.js";
export { type Failure, type HandlerContext, type Job, Park, RetryLater } from "./job.js";
export type { CreateOptions, Ending } from "./lifecycle.js";
export type { ListedStream } from "./list.js";
export type { CloseReason, Message } from "./message.js";
export type { RespondOptions } from "./respond.js";
export type { Chunks, Source } from "./source.js";
export type * from "./subscription.js";
export type { TokenSource } from "./token.js";
export type { HoldfastOptions } from "./transport.js";
export type { ErrorListener, Handler, HandlingOptions, Wake, WakeStream } from "./wake.js";
export type { Webhook, WebhookOptions, WebhookRequest, WebhookResult } from "./webhook.js";
export type { WorkOptions } from "./work.js";
export type { Writer, WriterOptions } from "./writer.js";
