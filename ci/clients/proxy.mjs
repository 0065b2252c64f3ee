// A reverse proxy in front of each node, which injects one kind of fault at a time.
import { once } from "node:events";
import { Agent, createServer, request as forward } from "node:http";
import { pipeline } from "node:stream";
import { buffer } from "node:stream/consumers";

const ignore = () => {};

export class FaultProxy {
  urls = [];
  /** How many requests each fault has affected. */
  injected = { "lost-responses": 0, "error-pages": 0, buffering: 0 };
  /** The index of the node that got the last write. */
  inUse = 0;
  #fault;
  #random;
  #headers;
  #eventStreams = new Set();
  #written = new Set();
  #agent = new Agent({ keepAlive: true });

  /** `headers` are added to requests that lack them. */
  static async start(nodes, random, headers = {}) {
    const proxy = new FaultProxy();
    proxy.#random = random;
    proxy.#headers = headers;
    for (const [index, node] of nodes.entries()) {
      const server = createServer({ keepAliveTimeout: 75_000 }, (request, response) => {
        if (request.method === "POST") proxy.inUse = index;
        proxy.#handle(node, request, response).catch(() => response.destroy());
      });
      await once(server.listen(0, "127.0.0.1").unref(), "listening");
      proxy.urls.push(`http://127.0.0.1:${server.address().port}`);
    }
    return proxy;
  }

  /** Begins a fault, or ends it without an argument. Live readers must reconnect, so that it affects them too. */
  inject(fault) {
    this.#fault = fault;
    if (fault) for (const response of this.#eventStreams) response.destroy();
  }

  #strikes(fault, probability) {
    const strikes = this.#fault === fault && this.#random.chance(probability);
    if (strikes) this.injected[fault]++;
    return strikes;
  }

  /** A create, a first append and a close are too rare for random faults, so the first of each loses its response. */
  #isFirstWrite({ method, url, headers }) {
    const key = `${method} ${url} ${headers["stream-closed"]}`;
    const isWrite = method === "PUT" || (method === "POST" && /^\/v1\/stream\/(?!__ds)/.test(url));
    return isWrite && !this.#written.has(key) && Boolean(this.#written.add(key));
  }

  #errorPage(response, statuses) {
    const cors = this.#random.chance(0.5) ? { "access-control-allow-origin": "*" } : {};
    response.writeHead(this.#random.pick(statuses), { "content-type": "text/html", ...cors });
    response.end("<html><body><h1>The proxy has failed</h1></body></html>");
  }

  async #handle(node, request, response) {
    const body = await buffer(request);
    if (this.#strikes("error-pages", 0.3)) return this.#errorPage(response, [403, 404, 429, 502, 503]);

    const headers = { ...this.#headers, ...request.headers };
    const outgoing = forward(node, { path: request.url, method: request.method, headers, agent: this.#agent });
    response.once("close", () => {
      this.#eventStreams.delete(response);
      if (!response.writableFinished) outgoing.destroy();
    });
    const [incoming] = await once(outgoing.on("error", ignore).end(body), "response");

    // From here on, the node has executed the request.
    if ((incoming.statusCode < 300 && this.#isFirstWrite(request)) || this.#strikes("lost-responses", 0.3)) {
      return response.destroy();
    }
    if (this.#strikes("error-pages", 0.3)) {
      outgoing.destroy();
      return this.#errorPage(response, [500, 502, 503, 504]);
    }
    response.writeHead(incoming.statusCode, incoming.headers);
    const isEventStream = incoming.headers["content-type"]?.startsWith("text/event-stream");
    if (isEventStream) this.#eventStreams.add(response);
    if (isEventStream && this.#strikes("buffering", 1)) {
      if (this.#random.chance(0.5)) response.flushHeaders();
      return response.end(await buffer(incoming));
    }
    pipeline(incoming, (chunks) => this.#truncate(chunks, response), response, ignore);
  }

  async *#truncate(chunks, response) {
    for await (const chunk of chunks) {
      if (this.#strikes("lost-responses", 0.1)) {
        await new Promise((resolve) => response.write(chunk.subarray(0, this.#random.below(chunk.length)), resolve));
        throw new Error("the connection breaks within the body");
      }
      yield chunk;
    }
  }
}
