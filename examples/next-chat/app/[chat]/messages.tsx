// The messages of the user and of the assistant, with their actions.
import type { FileUIPart } from "ai";
import { type SubmitEvent, useState } from "react";

import { IconButton } from "../icons.tsx";
import { submitOnEnter } from "./composer.tsx";
import { type Decide, type Message, Part } from "./parts.tsx";

interface QuestionProps {
  message: Message;
  isBusy: boolean;
  onEdit(text: string, files: FileUIPart[]): void;
}

export function Question({ message: { parts }, isBusy, onEdit }: QuestionProps) {
  const [draft, setDraft] = useState<string>();
  const [wasEdited, setWasEdited] = useState(false);
  const text = parts.find((part) => part.type === "text")?.text ?? "";

  function endEditing() {
    setDraft(undefined);
    setWasEdited(true);
  }

  function submit(event: SubmitEvent) {
    event.preventDefault();
    if (isBusy || !draft?.trim()) return;
    onEdit(draft.trim(), parts.filter((part) => part.type === "file"));
    endEditing();
  }

  if (draft !== undefined) {
    return (
      <form className="editor" onSubmit={submit} onKeyDown={({ key }) => key === "Escape" && endEditing()}>
        <textarea
          aria-label="Edited message"
          autoFocus
          value={draft}
          onFocus={({ target }) => target.setSelectionRange(draft.length, draft.length)}
          onChange={({ target }) => setDraft(target.value)}
          onKeyDown={submitOnEnter}
        />
        <div className="buttons">
          <button type="button" onClick={endEditing}>Cancel</button>
          <button className="primary" disabled={isBusy || !draft.trim()}>Save</button>
        </div>
      </form>
    );
  }
  return (
    <article className="user" aria-label="You">
      <div className="bubble">{parts.map((part, index) => <Part key={index} part={part} />)}</div>
      {/* The focus returns to the button that has opened the editor. */}
      <IconButton icon="edit" label="Edit" autoFocus={wasEdited} onClick={() => setDraft(text)} />
    </article>
  );
}

interface AnswerProps {
  message: Message;
  isBusy: boolean;
  isLast: boolean;
  onDecide: Decide;
  onRegenerate(): void;
}

export function Answer({ message: { parts }, isBusy, isLast, onDecide, onRegenerate }: AnswerProps) {
  return (
    <article className="assistant" aria-label="Assistant">
      {parts.map((part, index) => (
        <Part key={index} part={part} isBusy={isBusy} onDecide={isLast ? onDecide : undefined} />
      ))}
      {!(isBusy && isLast) && (
        <IconButton icon="regenerate" label="Regenerate" disabled={isBusy} onClick={onRegenerate} />
      )}
    </article>
  );
}
