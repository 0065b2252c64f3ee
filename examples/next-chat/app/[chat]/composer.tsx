// The box for a new message.
import { convertFileListToFileUIParts, type FileUIPart } from "ai";
import { type KeyboardEvent, type SubmitEvent, useRef, useState } from "react";

import { TONES } from "../../agent/tones.ts";
import { Icon, IconButton } from "../icons.tsx";

const FILE_TYPES = ["image/png", "image/jpeg", "image/webp", "application/pdf"];
/** A file is stored in its question, and is loaded with it. */
const FILE_BYTES_MAX = 4_000_000;

interface Props {
  isBusy: boolean;
  tone: string;
  problem?: Error;
  onTone(tone: string): void;
  onProblem(problem?: Error): void;
  onSend(text: string, files: FileUIPart[]): void;
  onStop(): void;
}

/** Shift+Enter begins a line, and an input method uses Enter itself. */
export function submitOnEnter(event: KeyboardEvent<HTMLTextAreaElement>): void {
  if (event.key !== "Enter" || event.shiftKey || event.nativeEvent.isComposing) return;
  event.preventDefault();
  event.currentTarget.form?.requestSubmit();
}

export function Composer({ isBusy, tone, problem, onTone, onProblem, onSend, onStop }: Props) {
  const [text, setText] = useState("");
  const [files, setFiles] = useState<FileUIPart[]>([]);
  const picker = useRef<HTMLInputElement>(null);
  const isEmpty = !text.trim() && files.length === 0;

  function submit(event: SubmitEvent) {
    event.preventDefault();
    if (isBusy || isEmpty) return;
    onSend(text.trim(), files);
    setText("");
    setFiles([]);
  }

  async function attach(input: HTMLInputElement) {
    const [file] = input.files ?? [];
    if (!file) return;
    const isAccepted = FILE_TYPES.includes(file.type) && file.size <= FILE_BYTES_MAX;
    onProblem(isAccepted ? undefined : new Error("Attach an image or a PDF of at most 4 MB."));
    if (isAccepted) setFiles(await convertFileListToFileUIParts(input.files ?? undefined));
    // Otherwise choosing the same file again would be no change.
    input.value = "";
  }

  return (
    <form className="composer" onSubmit={submit}>
      {problem && <p className="notice failed" role="alert"><Icon name="alert" /> {problem.message}</p>}
      {files.map(({ filename }) => (
        <p className="file" key={filename}>
          <Icon name="attach" />
          <span>{filename}</span>
          <IconButton icon="close" label="Remove the attachment" onClick={() => setFiles([])} />
        </p>
      ))}
      <textarea
        id="question"
        aria-label="Message"
        placeholder="Ask about a book…"
        rows={1}
        autoFocus
        value={text}
        onChange={({ target }) => setText(target.value)}
        onKeyDown={submitOnEnter}
      />
      <div className="tools">
        <input
          type="file"
          hidden
          accept={FILE_TYPES.join()}
          ref={picker}
          onChange={({ target }) => attach(target).catch(onProblem)}
        />
        <IconButton icon="attach" label="Attach a file" onClick={() => picker.current?.click()} />
        <select aria-label="Tone" value={tone} onChange={({ target }) => onTone(target.value)}>
          {TONES.map((tone) => <option key={tone} value={tone}>Tone: {tone}</option>)}
        </select>
        {isBusy ? (
          <IconButton key="stop" icon="stop" label="Stop" className="primary" onClick={onStop} />
        ) : (
          <IconButton key="send" icon="send" label="Send" className="primary" type="submit" disabled={isEmpty} />
        )}
      </div>
    </form>
  );
}
