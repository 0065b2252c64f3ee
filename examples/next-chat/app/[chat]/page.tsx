"use client";
// Loads the chat each time the page is shown, so that it includes the turns since the last visit.
import { loadChat, type LoadedChat } from "@holdfast/client/ai-sdk";
import { readUIMessageStream, type UIMessageChunk } from "ai";
import { useParams } from "next/navigation";
import { useEffect, useState } from "react";

import { Conversation, type Message } from "./conversation";

export default function Page() {
  const { chat } = useParams<{ chat: string }>();
  const [loaded, setLoaded] = useState<LoadedChat<Message, UIMessageChunk> | Error>();
  useEffect(() => {
    const unmounted = new AbortController();
    const { signal } = unmounted;
    const show = (result: typeof loaded) => signal.aborted || setLoaded(result);
    loadChat(`/api/chats/${chat}`, { readUIMessageStream: readUIMessageStream<Message>, signal }).then(show, show);
    return () => {
      unmounted.abort();
      setLoaded(undefined);
    };
  }, [chat]);

  if (loaded instanceof Error) return <p role="alert">{loaded.message}</p>;
  return loaded ? <Conversation {...loaded} /> : <p>Loading…</p>;
}
