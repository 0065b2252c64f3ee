// Creates the rooms, fills the first with a long history, and serves the page. Messages never pass through this server.
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";

import { DurableStream } from "@durable-streams/client";

const { HOLDFAST_URL = "http://127.0.0.1:4437", HOLDFAST_TOKEN, PAGE_TOKEN, PORT = 8080 } = process.env;
const ORIGIN = `http://127.0.0.1:${PORT}`;
const ROOMS = ["rooms/lobby", "rooms/support", "rooms/random"];
const HISTORY = 100_000;
const BATCH = 5_000;

/** @type {Map<string, [type: string, file: string]>} */
const files = new Map([
  ["/", ["text/html", "index.html"]],
  ["/page.mjs", ["text/javascript", "page.mjs"]],
  ["/client.js", ["text/javascript", "node_modules/@durable-streams/client/dist/index.js"]],
]);

/** @param {string} room */
const options = (room) => ({
  url: `${HOLDFAST_URL}/v1/stream/${room}`,
  headers: HOLDFAST_TOKEN ? { authorization: `Bearer ${HOLDFAST_TOKEN}` } : {},
  contentType: "application/json",
});

/**
 * Writes a history into a room, unless it has messages.
 * @param {string} room
 */
async function fill(room) {
  const { url, headers, contentType } = options(room);
  const last = await new DurableStream(options(room)).stream({ params: { tail: "1" }, live: false });
  if ((await last.json()).length > 0) return;
  for (let first = 1; first <= HISTORY; first += BATCH) {
    const messages = Array.from({ length: BATCH }, (_, at) => ({ text: `Message ${first + at}` }));
    const request = { method: "POST", headers: { ...headers, "content-type": contentType }, body: JSON.stringify(messages) };
    const response = await fetch(url, request);
    if (!response.ok) throw new Error(await response.text());
  }
}

/**
 * @param {import("node:http").IncomingMessage} request
 * @returns {Promise<[status: number, type: string, body: string | Buffer]>}
 */
async function respond({ method, url, headers }) {
  const { pathname, searchParams } = new URL(url, ORIGIN);
  if (files.has(pathname)) {
    const [type, file] = files.get(pathname);
    return [200, type, await readFile(new URL(file, import.meta.url))];
  }
  if (pathname === "/settings") {
    return [200, "application/json", JSON.stringify({ server: HOLDFAST_URL, token: PAGE_TOKEN, rooms: ROOMS })];
  }
  const room = searchParams.get("room");
  if (method !== "POST" || pathname !== "/clear" || !ROOMS.includes(room)) return [404, "text/plain", "not found"];
  if (headers.origin !== `http://${headers.host}`) return [403, "text/plain", "cross-origin request"];
  await DurableStream.delete(options(room)).catch((error) => { if (error.status !== 404) throw error; });
  await DurableStream.create(options(room));
  return [200, "text/plain", "cleared"];
}

await fetch(`${HOLDFAST_URL}/healthz`).catch(() => {
  console.error(`Cannot connect to ${HOLDFAST_URL}. Start a node: holdfast serve`);
  process.exit(1);
});
for (const room of ROOMS) await DurableStream.create(options(room));
await fill(ROOMS[0]);

createServer(async (request, response) => {
  const [status, type, body] = await respond(request).catch((error) => [502, "text/plain", error.message]);
  response.writeHead(status, { "content-type": type }).end(body);
}).listen(PORT, "127.0.0.1", () => console.log(`Open ${ORIGIN}/`));
