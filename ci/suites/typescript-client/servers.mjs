// Servers that a test puts in place of a node, or in front of one. They stop when the test ends.
import { once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import { connect, createServer } from "node:net";

async function listen(test, server) {
  const sockets = new Set();
  server.on("connection", (socket) => sockets.add(socket.on("close", () => sockets.delete(socket))));
  await once(server.listen(0, "127.0.0.1"), "listening");
  test.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return `http://127.0.0.1:${server.address().port}`;
}

/** An HTTP server. Returns its URL. It closes no idle connection: on a busy machine, that races with the next request. */
export const serve = (test, listener) => listen(test, Object.assign(createHttpServer(listener), { keepAliveTimeout: 0 }));

/** A server that gives these responses in turn, and then repeats the last. Each is a status, an error code, and headers. */
export async function scripted(test, ...responses) {
  const requests = [];
  const url = await serve(test, (request, response) => {
    const [status, code, headers] = responses[requests.length] ?? responses.at(-1);
    requests.push({ url: request.url, headers: request.headers, time: performance.now() });
    const body = code ? JSON.stringify({ error: { code, message: "scripted" } }) : "";
    request.resume().on("end", () => response.writeHead(status, { "content-type": "application/json", ...headers }).end(body));
  });
  return { url, requests };
}

/**
 * A TCP proxy. While `isFrozen` is true it drops all bytes, as a node that hangs does.
 * `cut` gets each chunk from the node, and returns the number of its bytes after which the connection ends, or nothing.
 */
export async function proxy(test, target, cut = () => undefined) {
  const state = { isFrozen: false };
  const { hostname, port } = new URL(target);
  state.url = await listen(test, createServer((client) => {
    const node = connect(port, hostname);
    client.on("data", (chunk) => state.isFrozen || node.write(chunk));
    node.on("data", (chunk) => {
      if (state.isFrozen) return;
      const length = cut(chunk);
      if (length === undefined) return client.write(chunk);
      client.write(chunk.subarray(0, length));
      node.destroy();
    });
    client.on("error", () => {}).on("close", () => node.destroy());
    node.on("error", () => {}).on("close", () => state.isFrozen || client.end());
  }));
  return state;
}

/** For `proxy`: cuts the connection in the middle of each of these texts, when it first passes. `remaining` has the others. */
export function cutInside(texts) {
  const remaining = new Set(texts);
  let previous = Buffer.alloc(0);
  const cut = (chunk) => {
    // A text may begin in the previous chunk.
    const overlap = previous.subarray(-64);
    const bytes = Buffer.concat([overlap, chunk]);
    previous = bytes;
    const text = [...remaining].find((text) => bytes.includes(text));
    if (text === undefined) return undefined;
    remaining.delete(text);
    previous = Buffer.alloc(0);
    return Math.max(0, bytes.indexOf(text) + 2 - overlap.length);
  };
  return { cut, remaining };
}

/** What a proxy sends in place of the cluster's response. */
export const page = (status) =>
  new Response("<h1>no origin</h1>", { status, headers: { "content-type": "text/html" } });

/** An error response of the cluster. */
export const rejection = (status, code, headers) => Response.json({ error: { code, message: "scripted" } }, { status, headers });

/** The result of a request that hangs, or of a model that is silent. */
export const never = () => new Promise(() => {});
