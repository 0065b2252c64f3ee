// Creates the rooms, the first with a long history, and serves the page. Messages never pass through this server.
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";

import { Holdfast } from "@holdfast/client";

const { HOLDFAST_URL = "http://127.0.0.1:4437", HOLDFAST_TOKEN, PAGE_TOKEN, PORT = 8080 } = process.env;
const ORIGIN = `http://127.0.0.1:${PORT}`;
const ROOMS = ["rooms/lobby", "rooms/support", "rooms/random"];
/** The page's script, and the modules of its two packages. */
const SCRIPT = /^\/(page\.mjs|node_modules\/@[\w-]+\/client\/dist\/[\w-]+\.js)$/;
/** A page of another site can reach this server by pointing its own name at 127.0.0.1, but it cannot change `Host`. */
const LOCAL_HOST = /^(127\.0\.0\.1|localhost)(:\d+)?$/;

const holdfast = new Holdfast({ urls: HOLDFAST_URL, token: HOLDFAST_TOKEN, onRetry: (error) => console.error(error.message) });
const file = (path) => readFile(new URL(`.${path}`, import.meta.url));

async function respond({ method, url, headers }) {
  if (!LOCAL_HOST.test(headers.host)) return [403, "text/plain", "unknown host"];
  const { pathname, searchParams } = new URL(url, ORIGIN);
  if (pathname === "/") return [200, "text/html", await file("/index.html")];
  if (SCRIPT.test(pathname)) return [200, "text/javascript", await file(pathname)];
  if (pathname === "/settings") return [200, "application/json", JSON.stringify({ server: HOLDFAST_URL, token: PAGE_TOKEN, rooms: ROOMS })];
  const room = searchParams.get("room");
  if (method !== "POST" || pathname !== "/clear" || !ROOMS.includes(room)) return [404, "text/plain", "not found"];
  if (headers.origin !== `http://${headers.host}`) return [403, "text/plain", "cross-origin request"];
  await holdfast.stream(room).delete().catch((error) => { if (error.status !== 404) throw error; });
  await holdfast.stream(room).create();
  return [200, "text/plain", "cleared"];
}

// The body is ignored if the room exists.
const history = JSON.stringify(Array.from({ length: 100_000 }, (_, at) => ({ text: `Message ${at + 1}` })));
for (const room of ROOMS) await holdfast.stream(room).create({ body: room === ROOMS[0] ? history : undefined });

createServer(async (request, response) => {
  const [status, type, body] = await respond(request).catch((error) => [502, "text/plain", error.message]);
  response.writeHead(status, { "content-type": type }).end(body);
}).listen(PORT, "127.0.0.1", () => console.log(`Open ${ORIGIN}/`));
