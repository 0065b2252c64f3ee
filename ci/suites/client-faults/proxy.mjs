// A reverse proxy in front of each node, which injects one kind of fault at a time.
import { once } from "node:events";
import { Agent, createServer, request as forward } from "node:http";
import { createSecureServer } from "node:http2";
import { pipeline } from "node:stream";
import { buffer } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

import { FirstWrites } from "./first-writes.mjs";
import { CREDENTIALS } from "./tls.mjs";

export const PROXY_FAULTS = [
  "lost-responses", "error-pages", "buffering", "rejected-batches", "late-requests", "partition", "goaway", "silent-connections",
];
/** What proxies respond to a route that they do not know. 200 is the page of a single-page application. */
const REJECTIONS = [200, 302, 403, 404, 405, 501, 502];
const LATE_MAX_MS = 2000;

const ignore = () => {};
const never = () => new Promise(ignore);
/** The headers that are valid in both versions of HTTP. */
const endToEnd = (headers) =>
  Object.fromEntries(Object.entries(headers).filter(([name]) => !/^(:|connection$|keep-alive$|transfer-encoding$)/.test(name)));
const connectionOf = (request) => request.stream?.session ?? request.socket;

export class FaultProxy {
  urls = [];
  /** How many requests each fault has affected. */
  injected = Object.fromEntries(PROXY_FAULTS.map((fault) => [fault, 0]));
  /** The index of the node that got the last write. */
  inUse = 0;
  #fault;
  #random;
  #headers;
  #eventStreams = new Set();
  #latencyMs;
  #firstWrites;
  #rejection;
  #servers = [];
  #sockets = new Set();
  /** Connections that stay open, and deliver nothing any more. */
  #silent = new WeakSet();
  #death;
  #isDead = false;
  #agent = new Agent({ keepAlive: true });

  /**
   * `headers` are added to requests that lack them. Each request is delayed by up to `latencyMs`. With `isSecure`, the proxy
   * offers HTTP/2 and HTTP/1.1 over TLS.
   */
  static async start(nodes, random, { headers = {}, latencyMs = 0, losesFirstWrites = true, isSecure = false } = {}) {
    const proxy = new FaultProxy();
    proxy.#random = random;
    proxy.#headers = headers;
    proxy.#latencyMs = latencyMs;
    proxy.#firstWrites = losesFirstWrites ? new FirstWrites() : undefined;
    proxy.#rejection = random.pick(REJECTIONS);
    for (const [index, node] of nodes.entries()) {
      const server = isSecure ? createSecureServer({ ...CREDENTIALS, allowHTTP1: true }) : createServer();
      server.keepAliveTimeout = 75_000;
      server.on("connection", (socket) => proxy.#sockets.add(socket.on("close", () => proxy.#sockets.delete(socket))));
      server.on("request", (request, response) => {
        if (request.method === "POST") proxy.inUse = index;
        proxy.#handle(node, request, response).catch(() => response.destroy());
      });
      await once(server.listen(0, "127.0.0.1").unref(), "listening");
      proxy.#servers.push(server);
      proxy.urls.push(`${isSecure ? "https" : "http"}://127.0.0.1:${server.address().port}`);
    }
    return proxy;
  }

  /** Begins a fault, or ends it without an argument. Live readers reconnect, so that it affects them too, unless it is one of connections. */
  inject(fault) {
    this.#fault = fault;
    if (fault && fault !== "goaway" && fault !== "silent-connections") for (const response of this.#eventStreams) response.destroy();
  }

  /**
   * Ends the client as far as the cluster can tell: at once, or at the last of so many further requests. If `isExecuted`,
   * that request still reaches its node. All others get a permanent error, so that the client's calls return.
   */
  scheduleDeath({ requests, isExecuted }, onDeath) {
    this.#death ??= { requests, isExecuted, onDeath };
    if (requests === 0) this.#die();
  }

  #die() {
    if (this.#isDead) return;
    this.#isDead = true;
    this.#death.onDeath();
  }

  #rejectAsDead(response) {
    response.writeHead(400, { "content-type": "application/json" });
    response.end(JSON.stringify({ error: { code: "client_dead", message: "the suite has ended this client" } }));
  }

  close() {
    for (const server of this.#servers) server.close();
    for (const socket of this.#sockets) socket.destroy();
    this.#agent.destroy();
  }

  #strikes(fault, probability) {
    const strikes = this.#fault === fault && this.#random.chance(probability);
    if (strikes) this.injected[fault]++;
    return strikes;
  }

  #errorPage(response, statuses) {
    const cors = this.#random.chance(0.5) ? { "access-control-allow-origin": "*" } : {};
    const status = this.#random.pick(statuses);
    response.writeHead(status, { "content-type": "text/html", ...cors, ...(status === 302 && { location: "/" }) });
    response.end("<html><body><h1>The proxy has failed</h1></body></html>");
  }

  async #handle(node, request, response) {
    const connection = connectionOf(request);
    const body = await buffer(request);
    const isBatch = request.url.split("?")[0] === "/v1/append";
    if (this.#latencyMs) await sleep(this.#random.below(this.#latencyMs));
    if (response.destroyed) return;
    // If a fault takes the fatal request, the next is fatal.
    const isFatal = this.#death && --this.#death.requests <= 0;
    if (isFatal && !this.#death.isExecuted) this.#die();
    if (this.#isDead) return this.#rejectAsDead(response);
    // A partition either resets a connection or leaves it silent.
    if (this.#strikes("partition", 1)) return this.#random.chance(0.8) && response.destroy();
    if (this.#strikes("silent-connections", 0.3)) this.#silent.add(connection);
    if (this.#silent.has(connection)) return;
    // The requests in flight go on, and a live read may never end.
    if (this.#strikes("goaway", 0.3)) {
      if (connection.goaway) connection.goaway();
      else response.setHeader("connection", "close");
    }
    if (isBatch && this.#strikes("rejected-batches", 1)) return this.#errorPage(response, [this.#rejection]);
    if (this.#strikes("error-pages", 0.3)) return this.#errorPage(response, [403, 404, 429, 502, 503]);

    const headers = { ...this.#headers, ...endToEnd(request.headers) };
    // The proxy reads the results of a batch.
    if (isBatch) delete headers["accept-encoding"];
    const open = () => forward(node, { path: request.url, method: request.method, headers, agent: this.#agent });
    const isRead = request.method === "GET" || request.url.startsWith("/v1/follow");
    if (!isRead && this.#strikes("late-requests", 0.3)) {
      // The node gets this request after its retry, and perhaps after those of a later attempt.
      response.destroy();
      await sleep(this.#random.below(LATE_MAX_MS));
      return open().on("error", ignore).on("response", (incoming) => incoming.resume()).end(body);
    }
    const outgoing = open();
    response.once("close", () => {
      this.#eventStreams.delete(response);
      if (!response.writableFinished) outgoing.destroy();
    });
    const [incoming] = await once(outgoing.on("error", ignore).end(body), "response");
    if (isFatal) {
      // The items of a batch are executed only while the connection lasts, and a live read may never end.
      if (isBatch) await buffer(incoming);
      this.#die();
    }
    if (this.#isDead) {
      outgoing.destroy();
      return this.#rejectAsDead(response);
    }

    // From here on, the node has executed the request, or is executing the items of a batch.
    if (this.#firstWrites?.addRequest(request, incoming.statusCode) || this.#strikes("lost-responses", 0.3)) {
      return response.destroy();
    }
    if (this.#strikes("error-pages", 0.3)) {
      outgoing.destroy();
      return this.#errorPage(response, [500, 502, 503, 504]);
    }
    response.writeHead(incoming.statusCode, endToEnd(incoming.headers));
    const isEventStream = incoming.headers["content-type"]?.startsWith("text/event-stream");
    if (isEventStream) this.#eventStreams.add(response);
    if (isEventStream && this.#strikes("buffering", 1)) {
      if (this.#random.chance(0.5)) response.flushHeaders();
      return response.end(await buffer(incoming));
    }
    const stages = [(chunks) => this.#truncate(chunks, response, connection)];
    if (this.#firstWrites && isBatch && request.method === "POST" && incoming.statusCode === 200) {
      stages.unshift((chunks) => this.#firstWrites.interrupt(JSON.parse(body), chunks));
    }
    pipeline(incoming, ...stages, response, ignore);
  }

  async *#truncate(chunks, response, connection) {
    for await (const chunk of chunks) {
      if (this.#strikes("silent-connections", 0.1)) this.#silent.add(connection);
      if (this.#silent.has(connection)) await never();
      if (this.#strikes("lost-responses", 0.1)) {
        await new Promise((resolve) => response.write(chunk.subarray(0, this.#random.below(chunk.length)), resolve));
        throw new Error("the connection breaks within the body");
      }
      yield chunk;
    }
  }
}
