// The parts of a message. React escapes their text, so neither a user nor a model can add markup.
import type { ChatEnding } from "@holdfast/client/ai-sdk";
import type { InferUITools, ToolUIPart, UIMessage } from "ai";

import type { toolsWith } from "../../agent/tools.ts";
import { Icon } from "../icons.tsx";

type Tools = InferUITools<ReturnType<typeof toolsWith>>;
export type Message = UIMessage<unknown, { ending: ChatEnding }, Tools>;
export type Decide = (approvalId: string, approved: boolean) => void;

interface Props<Part> {
  part: Part;
  isBusy?: boolean;
  /** Absent once the conversation has moved on. */
  onDecide?: Decide;
}

export function Part({ part, ...props }: Props<Message["parts"][number]>) {
  switch (part.type) {
    case "text":
      return <p className="text">{part.text}</p>;
    case "file":
      // Any other URL would make the browser contact its host.
      if (part.url.startsWith("data:image/")) return <img src={part.url} alt={part.filename ?? "Attached image"} />;
      return <p className="file"><Icon name="attach" /><span>{part.filename ?? part.mediaType}</span></p>;
    case "tool-searchBooks":
      return <Search part={part} />;
    case "tool-orderBook":
      return <Order part={part} {...props} />;
    case "data-ending":
      return <Ending {...part.data} />;
    default:
      return null;
  }
}

function Search({ part }: Props<ToolUIPart<Pick<Tools, "searchBooks">>>) {
  const pending = part.state === "output-error" ? "Failed" : "Searching…";
  return (
    <section className="tool">
      <header>
        <Icon name="search" />
        <strong>Search for “{part.input?.query}”</strong>
        <small>{part.output ? `${part.output.length} found` : pending}</small>
      </header>
      {part.output?.map(({ title, author, price }) => (
        <p className="book" key={title}><span>{title} <small>{author}</small></span> {price}</p>
      ))}
    </section>
  );
}

function Order({ part, isBusy, onDecide }: Props<ToolUIPart<Pick<Tools, "orderBook">>>) {
  const approvalId = part.state === "approval-requested" && part.approval.id;

  function status(): string {
    if (part.output) return `Ordered, no. ${part.output.order}`;
    if (part.approval?.approved === false) return "Declined";
    if (part.state === "output-error") return "Not confirmed";
    if (approvalId) return onDecide ? "Needs your approval" : "Not approved";
    return part.approval ? "Ordering…" : "Preparing…";
  }

  return (
    <section className="tool">
      <header>
        <Icon name="book" />
        <strong>Order “{part.input?.title}”</strong>
        <small>{status()}</small>
      </header>
      {approvalId && onDecide && (
        <div className="buttons">
          <button disabled={isBusy} onClick={() => onDecide(approvalId, false)}>Decline</button>
          <button disabled={isBusy} onClick={() => onDecide(approvalId, true)} className="primary">Approve</button>
        </div>
      )}
    </section>
  );
}

function Ending({ closeReason, finishReason, errorText }: ChatEnding) {
  if (closeReason === "complete") return null;
  if (closeReason === "cancelled") return <p className="notice"><Icon name="stop" />You stopped this answer.</p>;
  if (!finishReason) return <p className="notice failed"><Icon name="alert" />{errorText}</p>;
  const cause = finishReason === "length" ? "the length limit" : `the provider (${finishReason})`;
  return <p className="notice cut"><Icon name="alert" />This answer was cut short by {cause}.</p>;
}
