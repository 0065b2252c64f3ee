// Connects `useChat` to a loaded chat.
import { useChat } from "@ai-sdk/react";
import type { LoadedChat } from "@holdfast/client/ai-sdk";
import { lastAssistantMessageIsCompleteWithApprovalResponses as isDecided, type UIMessageChunk } from "ai";
import { useEffect, useRef, useState } from "react";

import { TONES } from "../../agent/tones.ts";
import { refreshChatList } from "../chat-list.ts";
import { Icon } from "../icons.tsx";
import { Composer } from "./composer.tsx";
import { Answer, Question } from "./messages.tsx";
import type { Message } from "./parts.tsx";

const SUGGESTIONS = ["Find books about the sea", "Order Moby-Dick", "Tell me a story", "Write a whole novel"];

export function Conversation({ loaded }: { loaded: LoadedChat<Message, UIMessageChunk> }) {
  const { transport } = loaded;
  const chat = useChat({ ...loaded, resume: true, sendAutomaticallyWhen: isDecided });
  const { messages, status, setMessages, resumeStream } = chat;
  useEffect(() => transport.connect({ setMessages, resumeStream }), [transport, setMessages, resumeStream]);

  const [tone, setTone] = useState<string>(TONES[0]);
  const [problem, setProblem] = useState<Error>();
  const scroller = useRef<HTMLDivElement>(null);
  const options = { body: { tone } };
  const isBusy = status === "submitted" || status === "streaming";
  const last = messages.at(-1);

  // The id of the last message changes when a question is stored, also in another window.
  useEffect(refreshChatList, [last?.id]);

  function send(message: Parameters<typeof chat.sendMessage>[0]) {
    setProblem(undefined);
    void chat.sendMessage(message, options);
    scroller.current?.scrollTo({ top: 0 });
  }

  async function showOlder() {
    const older = await transport.loadOlder();
    setMessages((shown) => [...older, ...shown]);
  }

  function retry() {
    if (last?.role === "user") void chat.regenerate(options);
    else if (isDecided({ messages })) void chat.sendMessage(undefined, options);
    else void resumeStream();
  }

  // A failed answer shows its own message. Any other error is that of a request.
  const ending = last?.parts.at(-1);
  const error = ending?.type === "data-ending" && ending.data.errorText ? undefined : chat.error;

  return (
    <>
      <div className="scroller" ref={scroller}>
        {messages.length === 0 && (
          <div className="centered">
            <h1>What would you like to read?</h1>
            <p className="hint">Answers continue if you reload, close this tab, or open it twice.</p>
            <div className="suggestions">
              {SUGGESTIONS.map((text) => <button key={text} onClick={() => send({ text })}>{text}</button>)}
            </div>
          </div>
        )}
        <div className="messages" role="log" aria-label="Messages" aria-busy={isBusy}>
          {transport.hasOlder() && (
            <button className="quiet older" onClick={() => showOlder().catch(setProblem)}>Show older messages</button>
          )}
          {messages.map((message) =>
            message.role === "user" ? (
              <Question
                key={message.id}
                message={message}
                isBusy={isBusy}
                onEdit={(text, files) => send({ text, files, messageId: message.id })}
              />
            ) : (
              <Answer
                key={message.id}
                message={message}
                isBusy={isBusy}
                isLast={message === last}
                onDecide={(id, approved) => chat.addToolApprovalResponse({ id, approved, options })}
                onRegenerate={() => chat.regenerate({ messageId: message.id, ...options })}
              />
            ),
          )}
          {isBusy && <p className="typing" role="status" aria-label="Answering"><i /><i /><i /></p>}
          {error && (
            <p className="notice failed" role="alert">
              <Icon name="alert" />
              <span>{error.message}</span>
              <button onClick={retry}>Try again</button>
            </p>
          )}
        </div>
      </div>
      <Composer
        isBusy={isBusy}
        tone={tone}
        problem={problem}
        onTone={setTone}
        onProblem={setProblem}
        onSend={(text, files) => send(text ? { text, files } : { files })}
        // The `stop` of `useChat` would only stop reading.
        onStop={() => transport.stop().catch(setProblem)}
      />
    </>
  );
}
