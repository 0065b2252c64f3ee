// What the tests of chats share. Each test has a bucket of its own, and so a subscription of that name.
import assert from "node:assert/strict";

import { Holdfast } from "@holdfast/client";
import { serveChat } from "@holdfast/client/ai-sdk";

import { during, gate, read, status, subscription, until, urls } from "./cluster.mjs";
import { never } from "./servers.mjs";

export const holdfast = new Holdfast({ urls });
export const AS_JSON = { contentType: "application/json" };

export const echo = (messages) => [messages.map(({ role, content }) => `${role[0]}:${content}`).join(" ")];
export const summary = (turns) => turns.map(({ id, text, closeReason }) => [id, text, closeReason]);
export const bucketOf = ({ name }) => name.split("/")[0];
export const answersOf = ({ name }) => `${name.replace("/", "-answers/")}/`;
export const namesBelow = async (prefix) => (await Array.fromAsync(holdfast.list(prefix))).map(({ stream }) => stream);
export const recordsOf = async (chat) => (await read(chat.name)).filter((value) => value.answer);
export const isEndOf = (id) => ({ answer }) => answer?.id === id && answer.closeReason;
export const endingsIn = (events) => events.flatMap(({ answer }) => answer?.closeReason ?? []);

/** Starts a worker for the bucket of the chat. Returns the errors that it reports. */
export function work(test, chat, generate, { client = holdfast, ...options } = {}) {
  const errors = [];
  void client.answer(`${bucketOf(chat)}/**`, generate, { signal: during(test), onError: (error) => errors.push(error), ...options });
  return errors;
}

/** Each id is also the prompt. */
export async function chatWith(name, ...ids) {
  const chat = holdfast.chat(name);
  for (const id of ids) await chat.ask(id, id);
  return chat;
}

export async function bufferOf(chat, id) {
  const { token } = (await read(chat.name)).findLast((value) => value.id === id);
  return answersOf(chat) + (token ? `${id}.${token}` : id);
}

export const ended = (chat) => until(async () => {
  const turns = await chat.read();
  return turns.every(({ closeReason }) => closeReason) && summary(turns);
});

export const shows = (chat, text) => until(async () => (await chat.read()).some((turn) => turn.text === text));

/** Waits until no job is left, and returns the streams that have outlasted them. */
export async function leftovers(chat) {
  await until(async () => {
    const { pending_streams, wakes } = await holdfast.subscription(bucketOf(chat)).status().catch(() => ({}));
    return pending_streams === 0 && wakes.length === 0;
  });
  return namesBelow(answersOf(chat));
}

export async function take(events, isLast) {
  const taken = [];
  for await (const event of events) {
    taken.push(event);
    if (isLast(event)) break;
  }
  return taken;
}

/** Unlike `take`, this leaves the generator open. */
export async function nextWhere(events, matches) {
  for (;;) {
    const { value } = await events.next();
    if (matches(value)) return value;
  }
}

/**
 * A client that awaits `before` and `after` for each request. They get its method, URL, headers and body as one text,
 * because a write is either a request or an item in the body of one.
 */
export function watched(before, after) {
  async function send(url, init) {
    const body = await new Response(init.body).text();
    const request = `${init.method ?? "GET"} ${url} ${JSON.stringify(Object.fromEntries(init.headers))} ${body}`.replaceAll("\\", "");
    await before?.(request);
    const response = await fetch(url, init);
    await after?.(request);
    return response;
  }
  return new Holdfast({ urls, fetch: send, timeoutMs: 60_000, onRetry() {} });
}

/** A hook of `watched` that runs `action` at the first request that matches. */
export function atFirst(pattern, action) {
  let running;
  return (request) => (pattern.test(request) && !running ? (running = action()) : undefined);
}

/**
 * Starts a worker that neither sends nor receives anything once a request that matches has been executed. Resolves
 * after that, when its job is free for another worker.
 */
export async function workUntilDeath(test, chat, generate, pattern, options) {
  const death = gate();
  const finished = gate();
  let isDead = false;
  // Its requests continue after the test, so that it can shut down.
  const hang = () => finished.opened;
  test.after(finished.open);
  const client = watched(() => isDead && hang(), (request) => {
    isDead ||= pattern.test(request);
    if (isDead) death.open();
    return isDead && hang();
  });
  work(test, chat, generate, { client, concurrency: 1, ...options });
  await death.opened;
  for (const { generation } of (await status(bucketOf(chat))).wakes) {
    // Its lease may have expired already.
    await subscription("DELETE", `${bucketOf(chat)}/wakes/${generation}`).catch((error) => assert.match(error.message, /FENCED/));
  }
}

/** A model that writes a text, and is then silent. */
export async function* stalling(text) {
  yield text;
  await never();
}

/** Returns a function that waits for the next event of `serveChat()` with this field. */
export async function served(test, chat, parameters) {
  const request = new Request(`http://localhost/?${new URLSearchParams(parameters)}`);
  const reader = (await serveChat(holdfast, chat.name, request)).body.pipeThrough(new TextDecoderStream()).getReader();
  test.after(() => reader.cancel());
  return async (field) => {
    for (;;) {
      const event = JSON.parse((await reader.read()).value.slice("data:".length));
      if (event[field]) return event;
    }
  };
}
