// Shows a page the turns of other windows, and the deletion of its chat. No chunk of a stream can do that.
import { isFailure } from "./chat_chunks.js";
import type { RoutePage } from "./chat_route.js";
import { onResume } from "./runtime.js";
import { abortable, backoffMs, onAbort, sleep } from "./waiting.js";
import { Rejection, type RouteClient } from "./page_route_client.js";
import type { Tree } from "./page_tree.js";

/** The members of this name that `useChat` returns. */
export interface ConnectedPage<Message> {
  setMessages(messages: Message[]): void;
  resumeStream(): unknown;
}

/** What the transport is doing. */
export interface Activity {
  isIdle(): boolean;
  untilIdle(): Promise<void>;
}

/** The route responds at once if the chat is closed. */
const POLL_INTERVAL_MS = 1000;
const DELETED: RoutePage = { turns: [], deleted: true };

/** Runs until the signal aborts, or the route rejects a request. */
export async function watch<Message>(
  page: ConnectedPage<Message>,
  route: RouteClient,
  tree: Tree,
  activity: Activity,
  signal: AbortSignal,
): Promise<void> {
  // A page has at most one connection, and a hidden one none: over HTTP/1.1, all windows of a browser share six.
  for (let failures = 0; !signal.aborted;) {
    try {
      await abortable(activity.untilIdle(), signal);
      if (tree.hasNews) {
        await showLatest(page, route, tree, activity, signal);
        continue;
      }
      await untilVisible(signal);
      const startedAt = performance.now();
      const { after } = tree;
      const isDeleted = tree.lacksOffset && (await route.turns({}, { signal })).turns.length === 0;
      const news = isDeleted ? DELETED : await route.turns({ after }, { signal });
      failures = 0;
      // Another connection of the same transport has been faster.
      if (tree.after !== after) continue;
      tree.addNewer(news);
      const isUnchanged = tree.after === after && !tree.hasNews;
      if (isUnchanged) await sleep(Math.max(0, startedAt + POLL_INTERVAL_MS - performance.now()), signal);
    } catch (error) {
      if (signal.aborted) return;
      if (error instanceof Rejection) throw error;
      await sleep(backoffMs(failures), signal);
      failures++;
    }
  }
}

async function showLatest<Message>(
  page: ConnectedPage<Message>,
  route: RouteClient,
  tree: Tree,
  activity: Activity,
  signal: AbortSignal,
): Promise<void> {
  const { tip, latest } = tree;
  // The other window may have edited a turn that this one has not loaded.
  await tree.loadUntil(route, latest, tree.branch().length, signal);
  const branch = tree.branch(latest);
  const messages = await tree.messagesOf(branch);
  if (signal.aborted || !activity.isIdle() || tree.tip !== tip || tree.latest !== latest) return;
  tree.show(latest);
  page.setMessages(messages as Message[]);
  if (latest && isFailure(latest)) tree.toReplay = latest;
  // Without an open answer, this clears the error of the earlier one.
  await abortable(Promise.resolve(page.resumeStream()), signal);
}

function untilVisible(signal: AbortSignal): Promise<void> {
  const { document } = globalThis as { document?: Document };
  if (document?.visibilityState !== "hidden") return Promise.resolve();
  return new Promise((resolve) => {
    const unlinks = [onResume(end), onAbort(signal, () => queueMicrotask(end))];
    function end(): void {
      for (const unlink of unlinks) unlink();
      resolve();
    }
  });
}
