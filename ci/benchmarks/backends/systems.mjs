// How a Node.js application writes, follows and replays a response in each system.
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
import { createInterface } from "node:readline";
import { Readable } from "node:stream";
import { setTimeout as sleep } from "node:timers/promises";

/**
 * @typedef {object} System
 * @property {(id: number, tokens: AsyncIterable<string | { text: string }>) => Promise<unknown>} write
 * @property {(id: number, onText: (text: string) => void) => Promise<void>} follow
 * @property {(id: number) => Promise<number>} replay resolves with the number of tokens
 * @typedef {{ port: number, content_type: string, length: number, max_in_flight: number }} Task
 */

const encode = (token) => (typeof token === "string" ? token : JSON.stringify(token));

/** Sends each token without waiting for the previous acknowledgement, unless `limit` are in flight. */
async function pipeline(tokens, limit, send) {
  const inFlight = [];
  for await (const token of tokens) {
    if (inFlight.push(send(encode(token))) === limit) await inFlight.shift();
  }
  await Promise.all(inFlight);
}

/** @type {(task: Task) => Promise<System>} */
export async function holdfast({ port, content_type: contentType }) {
  const { Holdfast } = await import("@holdfast/client");
  const client = new Holdfast({ urls: `http://127.0.0.1:${port}` });
  return {
    write: (id, tokens) => client.respond(`answers/${id}`, tokens, { contentType }),
    async follow(id, onText) {
      for await (const { messages } of client.history(`answers/${id}`)) {
        for (const { value } of messages) onText(value.text ?? value);
      }
    },
    async replay(id) {
      let count = 0;
      for await (const { messages } of client.history(`answers/${id}`)) count += messages.length;
      return count;
    },
  };
}

/** @type {(task: Task) => Promise<System>} */
export async function redis({ port, max_in_flight: limit }) {
  const { Redis } = await import("ioredis");
  const client = new Redis(port, "127.0.0.1", { enableAutoPipelining: true });
  return {
    write: (id, tokens) => pipeline(tokens, limit, (token) => client.xadd(`answers/${id}`, "*", "d", token)),
    async follow(id, onText) {
      // A blocking read occupies its connection.
      const reader = new Redis(port, "127.0.0.1");
      for (let last = "0"; ;) {
        const [[, entries]] = await reader.xread("BLOCK", 0, "STREAMS", `answers/${id}`, last);
        for (const [, [, text]] of entries) onText(text);
        [last] = entries.at(-1);
      }
    },
    replay: async (id) => (await client.xrange(`answers/${id}`, "-", "+")).map(([, [, token]]) => JSON.parse(token)).length,
  };
}

/**
 * Each response is a subject of one stream.
 * @type {(task: Task) => Promise<System>}
 */
export async function nats({ port, length, max_in_flight: limit }) {
  const [{ jetstream }, transport] = await Promise.all([import("@nats-io/jetstream"), import("@nats-io/transport-node")]);
  const client = jetstream(await transport.connect({ servers: `127.0.0.1:${port}` }), { timeout: 60_000 });
  await (await client.jetstreamManager()).streams.add({ name: "answers", subjects: ["answers.*"], storage: "file" });
  const consumer = (id) => client.consumers.get("answers", { filter_subjects: `answers.${id}` });
  return {
    write: (id, tokens) => pipeline(tokens, limit, (token) => client.publish(`answers.${id}`, token)),
    async follow(id, onText) {
      for await (const message of await (await consumer(id)).consume()) onText(message.string());
    },
    async replay(id) {
      const tokens = [];
      for await (const message of await (await consumer(id)).fetch({ max_messages: length })) tokens.push(message.json());
      return tokens.length;
    },
  };
}

/**
 * The protocol has no request for many streams, so each token is a request. They are written to plain sockets:
 * with `fetch`, this process would saturate long before the server does.
 * @type {(task: Task) => Promise<System>}
 */
export async function electric({ port, content_type: contentType }) {
  const path = (id) => `/v1/stream/answers/${id}`;
  const read = (id, query = "") => fetch(`http://127.0.0.1:${port}${path(id)}?offset=-1${query}`);
  return {
    async write(id, tokens) {
      const socket = connect({ port, host: "127.0.0.1", noDelay: true }).setEncoding("latin1");
      async function send(method, body, ...headers) {
        const head = [`${method} ${path(id)} HTTP/1.1`, "host: 127.0.0.1", `content-type: ${contentType}`, ...headers];
        socket.write(`${head.join("\r\n")}\r\ncontent-length: ${body.length}\r\n\r\n${body}`);
        // A response without a body arrives in one piece on loopback.
        const [response] = await once(socket, "data");
        assert(response.startsWith("HTTP/1.1 20") && response.endsWith("\r\n\r\n"), response);
      }
      await send("PUT", "");
      let seq = 0;
      for await (const token of tokens) await send("POST", encode(token), "producer-id: p", "producer-epoch: 0", `producer-seq: ${seq++}`);
      await send("POST", "", "stream-closed: true");
      socket.end();
    },
    async follow(id, onText) {
      let response;
      while ((response = await read(id, "&live=sse")).status === 404) await Promise.all([response.text(), sleep(100)]);
      assert.equal(response.status, 200);
      for await (const line of createInterface(Readable.fromWeb(response.body))) {
        // The data of a control event is an object.
        if (/^data: ?\d/.test(line)) onText(line.slice("data:".length).trimStart());
      }
    },
    replay: async (id) => (await (await read(id)).json()).length,
  };
}
