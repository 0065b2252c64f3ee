"use client";
// The user's chats. On a narrow screen they are a popover, so the browser handles its focus and the Escape key.
import Link from "next/link";
import { useParams, useRouter } from "next/navigation";
import { useRef, useState } from "react";

import { refreshChatList, requestChats, useChatList } from "./chat-list.ts";
import { Icon, IconButton } from "./icons.tsx";

export function Sidebar() {
  const { chat: current } = useParams<{ chat?: string }>();
  const router = useRouter();
  const { list, hasFailed, showMore } = useChatList();
  const [error, setError] = useState("");
  const [deletion, setDeletion] = useState<{ what: string; id?: string }>();
  const drawer = useRef<HTMLElement>(null);
  const closeDrawer = () => drawer.current?.hidePopover();

  async function change(path: string, init: RequestInit, failure: string): Promise<boolean> {
    const hasChanged = await requestChats(path, init).then(() => true, () => false);
    setError(hasChanged ? "" : failure);
    refreshChatList();
    return hasChanged;
  }

  function rename(id: string, title: string) {
    void change(`/${id}`, { method: "PATCH", body: JSON.stringify({ title }) }, "The chat could not be renamed.");
  }

  /** Without an id, it deletes all chats. */
  async function remove(id?: string) {
    const isDeleted = await change(id ? `/${id}` : "", { method: "DELETE" }, "The deletion has failed.");
    if (isDeleted && (!id || id === current)) router.replace("/");
  }

  return (
    <>
      <header className="bar">
        <IconButton icon="menu" label="Show chats" popoverTarget="chats" />
        <span>{list?.chats.find(({ id }) => id === current)?.title || "Bookshop assistant"}</span>
      </header>
      <nav id="chats" aria-label="Chats" popover="auto" ref={drawer}>
        <p className="brand"><Icon name="book" /> Bookshop assistant</p>
        <Link className="button" href="/" prefetch={false} onClick={closeDrawer}><Icon name="plus" /> New chat</Link>
        <div className="chats">
          {!list && !hasFailed && <p className="hint" role="status">Loading chats…</p>}
          {list?.chats.length === 0 && <p className="hint">Your chats will appear here.</p>}
          <ul>
            {list?.chats.map(({ id, title }) => (
              <Row
                key={id}
                id={id}
                title={title || "Untitled"}
                isCurrent={id === current}
                onOpen={closeDrawer}
                onRename={(title) => rename(id, title)}
                onDelete={() => setDeletion({ what: `“${title || "Untitled"}”`, id })}
              />
            ))}
          </ul>
          {list?.next && <button className="quiet" onClick={showMore}>Show more</button>}
        </div>
        {hasFailed && (
          <p className="notice failed" role="alert">
            <span>The chats could not be loaded.</span>
            <button onClick={refreshChatList}>Retry</button>
          </p>
        )}
        {error && <p className="notice failed" role="alert">{error}</p>}
        <button className="quiet" onClick={() => setDeletion({ what: "all your chats" })}>
          <Icon name="delete" /> Delete all my data
        </button>
      </nav>
      {deletion && (
        <dialog
          aria-labelledby="deletion"
          ref={(dialog) => dialog?.showModal()}
          onClose={() => setDeletion(undefined)}
        >
          <h2 id="deletion">Delete {deletion.what}?</h2>
          <p className="hint">This removes the messages and attachments, and cannot be undone.</p>
          <form method="dialog" className="buttons">
            <button>Cancel</button>
            <button className="danger" onClick={() => remove(deletion.id)}>Delete</button>
          </form>
        </dialog>
      )}
    </>
  );
}

interface RowProps {
  id: string;
  title: string;
  isCurrent: boolean;
  onOpen(): void;
  onRename(title: string): void;
  onDelete(): void;
}

function Row({ id, title, isCurrent, onOpen, onRename, onDelete }: RowProps) {
  const [draft, setDraft] = useState<string>();
  const renameButton = useRef<HTMLButtonElement>(null);

  return (
    <li>
      {draft === undefined ? (
        <Link href={`/${id}`} prefetch={false} aria-current={isCurrent && "page"} onClick={onOpen}>{title}</Link>
      ) : (
        <input
          aria-label="Title"
          value={draft}
          maxLength={100}
          autoFocus
          onFocus={({ target }) => target.select()}
          onChange={({ target }) => setDraft(target.value)}
          onBlur={() => setDraft(undefined)}
          onKeyDown={(event) => {
            if (event.nativeEvent.isComposing || !["Enter", "Escape"].includes(event.key)) return;
            event.preventDefault();
            if (event.key === "Enter" && draft.trim()) onRename(draft);
            renameButton.current?.focus();
          }}
        />
      )}
      <IconButton icon="edit" label={`Rename ${title}`} ref={renameButton} onClick={() => setDraft(title)} />
      <IconButton icon="delete" label={`Delete ${title}`} onClick={onDelete} />
    </li>
  );
}
