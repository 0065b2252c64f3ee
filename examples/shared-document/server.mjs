// Serves the page and its modules. The text itself goes from page to page through Holdfast, not through this server.
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { extname } from "node:path";

const { HOLDFAST_URL = "http://127.0.0.1:4437", PAGE_TOKEN, PORT = 8081 } = process.env;
const settings = { holdfast: HOLDFAST_URL, headers: PAGE_TOKEN ? { authorization: `Bearer ${PAGE_TOKEN}` } : {} };
/** A page of another site can reach this server by pointing its own name at 127.0.0.1, but it cannot change `Host`. */
const LOCAL_HOST = /^(127\.0\.0\.1|localhost)(:\d+)?$/;

await fetch(`${HOLDFAST_URL}/healthz`).catch(() => {
  console.error(`No node answers at ${HOLDFAST_URL}. Start one: holdfast serve`);
  process.exit(1);
});

createServer(async (request, response) => {
  if (!LOCAL_HOST.test(request.headers.host)) return response.writeHead(403).end("unknown host");
  const send = (type, body) => response.writeHead(200, { "content-type": type }).end(body);
  const read = (path) => readFile(new URL(`.${path}`, import.meta.url));
  try {
    // `URL` resolves "..", so only these files can be read.
    const { pathname } = new URL(request.url, "http://localhost");
    if (pathname === "/") send("text/html", await read("/index.html"));
    else if (pathname === "/settings") send("application/json", JSON.stringify(settings));
    else if (pathname === "/sync.mjs") send("text/javascript", await read(pathname));
    // Yjs imports `lib0/array` and means the file `lib0/array.js`.
    else if (pathname.startsWith("/node_modules/")) send("text/javascript", await read(extname(pathname) ? pathname : `${pathname}.js`));
    else throw new Error("no such file");
  } catch {
    response.writeHead(404).end("not found");
  }
}).listen(PORT, "127.0.0.1", () => console.log(`Open http://127.0.0.1:${PORT}/`));
