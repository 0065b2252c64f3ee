// All chats below a name, such as those of one user.
import { requireKnown } from "./known_options.js";
import { list, type ListedStream } from "./list.js";
import { isJson, LINEARIZABLE } from "./message.js";
import type { Transport } from "./transport.js";
import type { Send } from "./write.js";
import { answersOf, bucketOf } from "./chat_layout.js";
import { ChatLog, despiteDeletion } from "./chat_log.js";
import { LAST_DEFAULT, requireCount } from "./chat_reader.js";
import { titleOf } from "./chat_title.js";
import { deleteStreams } from "./chat_writes.js";

export interface ListedChat {
  /** The name of its stream. */
  name: string;
  title: string;
  lastWriteAt: Date;
  /** For `after`. */
  cursor: string;
}

export interface ChatListOptions {
  /** Default: 50. */
  limit?: number;
  /** The `cursor` of a chat: only those that follow it in the list are returned. */
  after?: string | null;
  signal?: AbortSignal;
}

/** The most titles that are read at once. */
const READS_MAX = 8;
/** Later than any commit, so that the latest chat has the first cursor. */
const TIME_MAX_MS = 10 ** 15 - 1;

function cursorOf({ stream, lastWriteAt }: ListedStream): string {
  return `${TIME_MAX_MS - lastWriteAt.getTime()}/${encodeURIComponent(stream)}`;
}

export class Chats {
  readonly #transport: Transport;
  readonly #send: Send;
  readonly #name: string;

  constructor(transport: Transport, send: Send, name: string) {
    this.#transport = transport;
    this.#send = send;
    this.#name = name.replace(/\/$/, "");
    // With an empty id of a user, the name would be that of the whole bucket.
    bucketOf(this.#name);
  }

  /** The chats, latest activity first. */
  async list(options: ChatListOptions = {}): Promise<ListedChat[]> {
    requireKnown("list()", options, "limit after signal");
    const { limit = LAST_DEFAULT, after, signal } = options;
    requireCount("limit", limit);
    const page = (await this.#streamsBelow(`${this.#name}/`, signal))
      .filter(({ contentType }) => isJson(contentType))
      .map((listed) => ({ name: listed.stream, title: "", lastWriteAt: listed.lastWriteAt, cursor: cursorOf(listed) }))
      .filter(({ cursor }) => !after || cursor > after)
      .sort((one, other) => (one.cursor < other.cursor ? -1 : 1))
      .slice(0, limit);
    const untitled = page.values();
    const readTitles = async () => {
      for (const chat of untitled) {
        const call = { transport: this.#transport, chat: chat.name, signal };
        chat.title = await despiteDeletion(async () => titleOf(await ChatLog.open(call, 0)));
      }
    };
    await Promise.all(Array.from({ length: READS_MAX }, readTitles));
    return page;
  }

  /** Deletes the chats with all their answers, and a chat that has this name itself. */
  async delete({ signal }: { signal?: AbortSignal } = {}): Promise<void> {
    const call = { transport: this.#transport, chat: this.#name, signal };
    const namesBelow = async (prefix: string) => (await this.#streamsBelow(prefix, signal)).map(({ stream }) => stream);
    // The chats go first, so that no worker begins another answer.
    await deleteStreams(call, this.#send, [this.#name, ...(await namesBelow(`${this.#name}/`))]);
    await deleteStreams(call, this.#send, await namesBelow(answersOf(this.#name)));
  }

  async #streamsBelow(prefix: string, signal: AbortSignal | undefined): Promise<ListedStream[]> {
    const streams: ListedStream[] = [];
    for await (const listed of list(this.#transport, prefix, signal, LINEARIZABLE)) streams.push(listed);
    return streams;
  }
}
