import { useChat } from "@ai-sdk/react";
import type { ChatEnding, LoadedChat } from "@holdfast/client/ai-sdk";
import type { UIMessage, UIMessageChunk } from "ai";
import Link from "next/link";
import { useState } from "react";

export type Message = UIMessage<unknown, { ending: ChatEnding }, { weather: { input: { city: string }; output: string } }>;

export function Conversation({ messages: earlier, transport }: LoadedChat<Message, UIMessageChunk>) {
  const { messages, sendMessage, status, error } = useChat({ messages: earlier, transport, resume: true });
  const [stopError, setStopError] = useState<Error>();
  const isAnswering = status === "submitted" || status === "streaming";

  function ask(form: FormData) {
    setStopError(undefined);
    void sendMessage({ text: form.get("question") as string });
  }

  return (
    <main>
      {messages.map(({ id, role, parts }) => <p key={id} className={role}>{parts.map(showPart)}</p>)}
      <p role="alert">{(error ?? stopError)?.message}</p>
      <form action={ask}>
        <input name="question" aria-label="Question" required />
        <button disabled={isAnswering}>Ask</button>
        {/* The `stop` of `useChat` would only stop reading. */}
        <button type="button" disabled={!isAnswering} onClick={() => transport.stop().catch(setStopError)}>Stop</button>
      </form>
      <Link href="/">New chat</Link>
    </main>
  );
}

function showPart(part: Message["parts"][number], index: number) {
  if (part.type === "text") return part.text;
  if (part.type === "tool-weather") return <i key={index}>[{part.output ?? "…"}] </i>;
  if (part.type === "data-ending") return <small key={index}>({part.data.closeReason})</small>;
  return null;
}
