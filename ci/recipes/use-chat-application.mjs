// An application for the tests of `useChat`: one chat with its worker, its route and its pages.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { Chat } from "@ai-sdk/react";
import { Holdfast } from "@holdfast/client";
import { loadChat, serveChat } from "@holdfast/client/ai-sdk";
import { readUIMessageStream } from "ai";

export const holdfast = new Holdfast({ urls: process.env.URL });
/** The timeout only ends a test that hangs. */
export const TOGETHER = { concurrency: true, timeout: 600_000 };
export const ROUTE = "http://application.invalid/chat";

export async function until(condition) {
  for (const deadline = performance.now() + 60_000; performance.now() < deadline; await sleep(10)) {
    const result = await condition();
    if (result) return result;
  }
  throw new Error(`not true within a minute: ${condition}`);
}

/** A stream that the test writes. */
export function channel() {
  let controller;
  const stream = new ReadableStream({ start: (given) => void (controller = given) });
  const send = (...values) => values.forEach((value) => controller.enqueue(value));
  return { stream, send, close: () => controller.close(), throw: (error) => controller.error(error) };
}

export const unavailable = async () => new Response("Bad Gateway", { status: 502 });

/** A host that buffers whole responses. */
export async function buffering(request, serve) {
  const response = await serve(request);
  const body = await response.text();
  request.signal.throwIfAborted();
  return new Response(body || null, response);
}

export const actionOf = (request) => new URL(request.url).searchParams.keys().next().value;

/** One string per message. */
export function shownOf(messages) {
  const show = ({ type, text, data, output, state }) => {
    if (type === "step-start") return "";
    return text ?? `[${type === "data-ending" ? data.closeReason : (output ?? state ?? type)}]`;
  };
  return messages.map(({ parts }) => parts.map(show).join(""));
}

export async function shows(read, ...expected) {
  await until(() => read().join("\n") === expected.join("\n")).catch(() => {});
  assert.deepEqual(read(), expected);
}

/** The state of the hook. */
export class Page extends Chat {
  get shown() {
    return shownOf(this.messages);
  }

  get isBusy() {
    return this.status === "submitted" || this.status === "streaming";
  }

  shows(...expected) {
    return shows(() => this.shown, ...expected);
  }

  async ends(status, ...expected) {
    await this.shows(...expected);
    await Promise.all([this.sent, this.resumed]);
    await until(() => !this.isBusy);
    assert.deepEqual([this.status, ...this.shown], [status, ...expected], this.error);
  }

  /** Answers the first request of the last message. */
  decide(approved, reason) {
    const { approval } = this.lastMessage.parts.find(({ state }) => state === "approval-requested");
    return this.addToolApprovalResponse({ id: approval.id, approved, reason });
  }
}

export class Application {
  bucket = `use-chat-${crypto.randomUUID()}`;
  name = `${this.bucket}/ann`;
  chat = holdfast.chat(this.name);
  /** Replace it to inject a fault between the page and `serve`. */
  network = (request, serve) => serve(request);
  /** Those of `serveChat()`. */
  routeOptions = {};
  #connections = new Set();
  #cleanups = [];

  /** The options are those of `answer()`. */
  constructor(test, generate, options) {
    this.startWorker = () => {
      const shutdown = new AbortController();
      const worker = holdfast.answer(`${this.bucket}/*`, generate, { signal: shutdown.signal, onError() {}, ...options });
      this.stopWorker = () => {
        shutdown.abort();
        return worker;
      };
    };
    this.startWorker();
    test.after(async () => {
      const stopped = this.stopWorker();
      for (const cleanup of this.#cleanups) await cleanup();
      for (const { id, closeReason } of await this.chat.read()) if (!closeReason) await this.chat.stop(id);
      await stopped;
    });
  }

  /** Ends the responses that are being sent. */
  disconnect() {
    for (const connection of this.#connections) connection.abort();
  }

  serve = (request) => serveChat(holdfast, this.name, request, this.routeOptions);

  fetch = (url, init) => {
    const connection = new AbortController();
    this.#connections.add(connection);
    init.signal?.addEventListener("abort", () => connection.abort());
    const request = new Request(url, { ...init, signal: connection.signal });
    // This keeps the request alive. Its signal would lose the link to the connection with it.
    connection.request = request;
    return this.network(request, this.serve);
  };

  load(options) {
    return loadChat(ROUTE, { readUIMessageStream, fetch: this.fetch, ...options });
  }

  /** Does what `useChat` does with `resume: true`. `create` gets the result of `loadChat()`. */
  async open(options, create = (loaded) => new Page(loaded)) {
    const page = create(await this.load(options));
    this.#cleanups.push(page.stop);
    page.resumed = page.resumeStream();
    return page;
  }

  connect(page) {
    const setMessages = (messages) => void (page.messages = messages);
    this.#cleanups.push(page.transport.connect({ setMessages, resumeStream: page.resumeStream }));
    return page;
  }
}
