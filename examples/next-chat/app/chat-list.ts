// The data of the sidebar.
import { useEffect, useState } from "react";

import type { ChatList } from "./api/chats/route.ts";

const changes = new EventTarget();

export function refreshChatList(): void {
  changes.dispatchEvent(new Event("change"));
}

export async function requestChats(path: string, init: RequestInit): Promise<Response> {
  const response = await fetch(`/api/chats${path}`, init);
  if (!response.ok) throw new Error(`the server has responded with ${response.status}`);
  return response;
}

/** It begins at the first page, because activity moves a chat there. */
async function loadPages(count: number, signal: AbortSignal): Promise<ChatList> {
  const list: ChatList = { chats: [], next: "" };
  for (let loaded = 0; loaded < count && list.next !== undefined; loaded++) {
    const response = await requestChats(`?${new URLSearchParams({ after: list.next })}`, { signal });
    const page: ChatList = await response.json();
    list.chats.push(...page.chats);
    list.next = page.next;
  }
  return list;
}

export function useChatList() {
  const [list, setList] = useState<ChatList>();
  const [hasFailed, setHasFailed] = useState(false);
  const [pages, setPages] = useState(1);

  useEffect(() => {
    let latest = new AbortController();
    async function load() {
      latest.abort();
      latest = new AbortController();
      const { signal } = latest;
      const loaded = await loadPages(pages, signal).catch(() => undefined);
      if (signal.aborted) return;
      setHasFailed(!loaded);
      if (loaded) setList(loaded);
    }
    void load();
    changes.addEventListener("change", load);
    // Another window may have changed the list.
    window.addEventListener("focus", load);
    return () => {
      changes.removeEventListener("change", load);
      window.removeEventListener("focus", load);
      latest.abort();
    };
  }, [pages]);

  return { list, hasFailed, showMore: () => setPages(pages + 1) };
}
