// `history()` as the state of a React component.
"use client";
import { useCallback, useEffect, useMemo, useState } from "react";

import type { ReadOptions, Update } from "./follow.js";
import type { History } from "./history.js";
import type { HoldfastReader } from "./holdfast_reader.js";
import type { CloseReason, Message } from "./message.js";

export interface HistoryState<T> {
  /**
   * `loading`: not yet up to date. `missing`: the hook waits for the stream. `ended`: it is closed, and read to its
   * end.
   */
  status: "loading" | "missing" | "live" | "ended" | "error";
  messages: Message<T>[];
  /** With `ended`. */
  closeReason?: CloseReason;
  /** With `error`: a permanent one, such as `forbidden`. */
  error?: unknown;
  /** False while the client tries to connect, and after an error. */
  connected: boolean;
  /** Messages were removed before they could be delivered. `messages` has only those after the gap. */
  trimmed: boolean;
  hasOlder: boolean;
}

export interface UseHistoryResult<T> extends HistoryState<T> {
  /** Prepends the page before the oldest message. */
  loadOlder: (count?: number) => Promise<void>;
}

export type UseHistoryOptions = Pick<ReadOptions, "last" | "since" | "snapshot">;

const LOADING: HistoryState<never> = {
  status: "loading",
  messages: [],
  connected: false,
  trimmed: false,
  hasOlder: false,
};
const MISSING: HistoryState<never> = { ...LOADING, status: "missing" };

function reduce<T>(
  state: HistoryState<T>,
  { type, messages, upToDate, closed, closeReason }: Update<T>,
): HistoryState<T> {
  if (type === "deleted") return { ...MISSING, connected: state.connected };
  const openStatus = upToDate || state.status === "live" ? "live" : "loading";
  const status = closed ? "ended" : openStatus;
  if (type !== "messages") return { ...state, status, closeReason, messages, trimmed: type === "trimmed" };
  return {
    ...state,
    status,
    closeReason,
    messages: messages.length > 0 ? state.messages.concat(messages) : state.messages,
  };
}

/** Reads a stream while the component is mounted. Without a name, the status is `missing`. */
export function useHistory<T = unknown>(
  holdfast: HoldfastReader,
  stream: string | null | undefined,
  { last, since, snapshot }: UseHistoryOptions = {},
): UseHistoryResult<T> {
  // Its identity stands for the arguments, so that no render shows the messages of the previous stream.
  const run = useMemo<{ loadOlder?: UseHistoryResult<T>["loadOlder"] }>(
    () => ({}),
    [holdfast, stream, last, since?.getTime(), snapshot],
  );
  const [published, publish] = useState<{ run: object; state: HistoryState<T> }>();

  useEffect(() => {
    if (!stream) return undefined;
    const unmounted = new AbortController();
    // An effect may run again for the same arguments, as in strict mode. Each run starts with no messages.
    let state: HistoryState<T> = LOADING;
    const change = (fields: Partial<HistoryState<T>>) => {
      state = { ...state, ...fields, hasOlder: history.hasOlder };
      if (!unmounted.signal.aborted) publish({ run, state });
    };
    const history: History<T> = holdfast.history<T>(stream, {
      last,
      since,
      snapshot,
      signal: unmounted.signal,
      onConnection: (connected) => change({ connected }),
      onMissing: () => change({ status: "missing" }),
    });
    run.loadOlder = async (count) => {
      try {
        const older = await history.older(count);
        change({ messages: older.concat(state.messages) });
      } catch (error) {
        if (!unmounted.signal.aborted) throw error;
      }
    };
    const consume = async () => {
      for await (const update of history) change(reduce(state, update));
    };
    consume().catch((error: unknown) => change({ status: "error", error, connected: false }));
    return () => unmounted.abort();
  }, [run]);

  const loadOlder = useCallback(async (count?: number) => run.loadOlder?.(count), [run]);
  const initial = stream ? LOADING : MISSING;
  return { ...(published?.run === run ? published.state : initial), loadOlder };
}
