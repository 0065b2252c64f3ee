"use client";
// Loads the chat each time the page is shown, so that it includes the turns since the last visit.
import { loadChat, type LoadedChat } from "@holdfast/client/ai-sdk";
import { readUIMessageStream, type UIMessageChunk } from "ai";
import { useParams } from "next/navigation";
import { useEffect, useState } from "react";

import { Conversation } from "./conversation.tsx";
import type { Message } from "./parts.tsx";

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

  if (!loaded) return <p className="centered hint loading" role="status">Loading the chat…</p>;
  if (!(loaded instanceof Error)) return <Conversation loaded={loaded} />;
  return (
    <div className="centered" role="alert">
      <h1>This chat could not be loaded</h1>
      <p className="hint">{loaded.message}</p>
      <button onClick={() => location.reload()}>Reload</button>
    </div>
  );
}
