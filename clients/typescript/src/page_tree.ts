// The turns that a page knows, and the branch that it shows.
import { answerIdOf } from "./chat_chunks.js";
import type { RoutePage } from "./chat_route.js";
import { exchangesOf } from "./chat_tool_calls.js";
import type { StoredTurn } from "./chat_turns.js";
import { type BuildMessage, messageOfAnswer, messageOfQuestion, type UiMessage } from "./chat_ui_messages.js";
import type { RouteClient } from "./page_route_client.js";

export interface PageTurn extends StoredTurn {
  /** The page has asked it, and does not know that the question has arrived. */
  isUnsent?: boolean;
  /** Aborts if `useChat` gives up the last stream that has read it. */
  reader?: AbortSignal;
  /** The page has some of its answer. */
  hasOutput?: boolean;
  /** The page has asked to stop it, though maybe too late. */
  isStopped?: boolean;
}

const BEGINNING = "-1";

export class Tree {
  /** The last turn of the branch. */
  tip: PageTurn | undefined;
  /** It has ended, but has an effect on `useChat` that only a stream can have. */
  toReplay: PageTurn | undefined;
  /** For the requests for older and newer turns. */
  before: string | undefined;
  after = BEGINNING;
  /** The latest turn is one of another window, or the chat was deleted. */
  hasNews = false;
  /** The first turn that the page has got as a message. */
  #first: PageTurn | undefined;
  readonly #build: BuildMessage;
  readonly #turns = new Map<string, PageTurn>();
  /** Those that the route has listed, in the order of the chat. */
  #listed: PageTurn[] = [];
  /** An edit or a regeneration keeps the id of its message, so its question has another. */
  readonly #byMessageId = new Map<string, PageTurn>();

  constructor(build: BuildMessage) {
    this.#build = build;
  }

  get latest(): PageTurn | undefined {
    return this.#listed.at(-1);
  }

  /** Whether the branch may have turns that the page lacks. */
  get hasOlder(): boolean {
    return this.#unshown().length > 0 || this.#isCut(this.tip);
  }

  /** Whether the page has begun the chat, and has no offset in it yet. A poll would not notice its deletion. */
  get lacksOffset(): boolean {
    return this.after === BEGINNING && this.branch().some(({ isUnsent }) => !isUnsent);
  }

  addNewer({ turns, after = this.after, deleted }: RoutePage): void {
    if (deleted) this.clear();
    // A later question of this page overrides the branch of another window.
    const last = turns.at(-1);
    if (last) this.hasNews = !this.#turns.has(last.id);
    this.#listed.push(...turns.map((turn) => this.add(turn)));
    this.after = after;
  }

  /** Loads older turns until the branch of this one has that many, and begins with a question of the user. */
  async loadUntil(route: RouteClient, tip: PageTurn | undefined, count: number, signal?: AbortSignal): Promise<void> {
    const isEnough = (branch: PageTurn[]) => branch.length >= count && !branch[0]?.decisions;
    while (this.#isCut(tip) && !isEnough(this.branch(tip))) {
      const { before } = this;
      const older = await route.turns({ before }, { signal });
      // Another call has been faster, or the chat was deleted.
      if (this.before !== before) continue;
      this.#listed = [...older.turns.map((turn) => this.add(turn)), ...this.#listed];
      this.before = older.before;
    }
  }

  /** The messages that precede those of the page. */
  async loadOlderMessages(route: RouteClient): Promise<UiMessage[]> {
    if (this.#unshown().length === 0) await this.loadUntil(route, this.tip, this.branch().length + 1);
    const older = this.#unshown();
    const next = this.#first;
    this.#first = older[0] ?? next;
    return this.messagesOf(older, next);
  }

  #unshown(): PageTurn[] {
    const branch = exchangesOf(this.branch()).flat();
    return branch.slice(0, Math.max(0, branch.indexOf(this.#first!)));
  }

  /** Whether the branch of this turn may begin before the turns that are loaded. */
  #isCut(tip: PageTurn | undefined): boolean {
    return tip !== undefined && this.before !== undefined && this.branch(tip)[0]?.parent !== null;
  }

  /** Returns the turn with this id that is known, if there is one. The page gets its answer through a stream. */
  add(turn: PageTurn, messageId?: string): PageTurn {
    const known = this.#turns.get(turn.id) ?? turn;
    this.#turns.set(turn.id, known);
    if (messageId !== undefined) this.#byMessageId.set(messageId, known);
    return known;
  }

  /** Forgets a question that was rejected. The next one takes its place. */
  remove(turn: PageTurn): void {
    if (this.tip === turn) this.tip = this.parentOf(turn);
    this.#turns.delete(turn.id);
    for (const other of this.#turns.values()) if (other.parent === turn.id) other.parent = turn.parent;
    for (const [messageId, other] of this.#byMessageId) if (other === turn) this.#byMessageId.delete(messageId);
  }

  clear(): void {
    this.show(undefined);
    this.hasNews = true;
    this.before = undefined;
    this.after = BEGINNING;
    this.#listed = [];
    this.#turns.clear();
  }

  parentOf(turn: PageTurn): PageTurn | undefined {
    if (turn.parent === undefined) return this.#listed[this.#listed.indexOf(turn) - 1];
    return turn.parent === null ? undefined : this.#turns.get(turn.parent);
  }

  branch(tip = this.tip): PageTurn[] {
    const branch = new Set<PageTurn>();
    // A client that may append can store a cycle.
    for (let turn = tip; turn && !branch.has(turn); turn = this.parentOf(turn)) branch.add(turn);
    return [...branch].reverse();
  }

  /** The question that a message of the user stands for, or the last turn of a message of the assistant. */
  turnOf({ id, role }: UiMessage): PageTurn | undefined {
    if (role === "user") return this.#byMessageId.get(id) ?? this.#turns.get(id);
    const all = [...this.#turns.values()];
    let last = all.find((turn) => answerIdOf(turn.id) === id);
    for (const chain = new Set<PageTurn>(); last && !chain.has(last);) {
      chain.add(last);
      const parent = last.id;
      last = all.find((turn) => turn.decisions && turn.parent === parent) ?? last;
    }
    return last;
  }

  /** The turn that a question after these messages follows. The application may have added messages of its own. */
  lastTurnOf(messages: readonly UiMessage[]): PageTurn | undefined {
    const lastOf = (candidates: readonly UiMessage[]) => {
      const message = candidates.findLast((each) => this.turnOf(each));
      return message && this.turnOf(message);
    };
    const last = lastOf(messages);
    const question = lastOf(messages.filter(({ role }) => role === "user"));
    // An answer that begins late is shown after the next question.
    return question && !this.branch(last).includes(question) ? question : last;
  }

  /** The messages of these turns. `next` is the question that follows them. */
  async messagesOf(branch: PageTurn[], next?: PageTurn): Promise<UiMessage[]> {
    const messages: UiMessage[] = [];
    const exchanges = exchangesOf(branch);
    for (const [index, exchange] of exchanges.entries()) {
      const answer = await messageOfAnswer(exchange, exchanges[index + 1]?.[0] ?? next, "page", this.#build);
      messages.push(messageOfQuestion(exchange[0]), answer);
    }
    return messages;
  }

  /** The page asks this question, which may replace any of its messages. */
  extend(turn: PageTurn): void {
    this.tip = turn;
    this.toReplay = undefined;
    this.hasNews = false;
    if (!this.branch().includes(this.#first!)) this.#first = turn;
  }

  /** The page replaces its messages with those of the branch of this turn. */
  show(tip: PageTurn | undefined): void {
    this.tip = tip;
    this.toReplay = undefined;
    this.hasNews = false;
    this.#first = exchangesOf(this.branch())[0]?.[0];
    this.#byMessageId.clear();
  }
}
