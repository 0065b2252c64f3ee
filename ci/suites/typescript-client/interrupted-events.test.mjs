// Two libraries adopt an event's id as soon as they parse it. They lose no message when the connection breaks inside an event.
// `eventsource` is pinned to version 2, which has that behaviour.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { fetchEventSource } from "@microsoft/fetch-event-source";
import EventSource from "eventsource";

import { append, create, during, TOGETHER, until, urls } from "./cluster.mjs";
import { cutInside, proxy } from "./servers.mjs";

// fetch-event-source expects a browser.
Object.assign(globalThis, { window: globalThis, document: new EventTarget() });

const LIBRARIES = {
  "fetch-event-source": (url, signal, onData) => {
    const onmessage = ({ event, data }) => event === "data" && onData(data);
    const onclose = () => { throw new Error("reconnect"); };
    void fetchEventSource(url, { signal, onmessage, onclose, onerror: () => 10 });
  },
  eventsource: (url, signal, onData) => {
    const source = Object.assign(new EventSource(url), { reconnectInterval: 10 });
    source.addEventListener("data", ({ data }) => onData(data));
    signal.addEventListener("abort", () => source.close());
  },
};

const READS = {
  "live=sse": { path: (stream) => `/v1/stream/${stream}?offset=-1&live=sse`, messagesOf: (event) => event },
  follow: { path: (stream) => `/v1/follow?stream=${stream}&offset=-1`, messagesOf: (event) => event.flatMap(({ data }) => data) },
};

describe("an interrupted event is delivered again", TOGETHER, () => {
  for (const [library, connect] of Object.entries(LIBRARIES)) {
    for (const [read, { path, messagesOf }] of Object.entries(READS)) {
      it(`${library}, ${read}`, async (test) => {
        const stream = `interrupted/${library}-${read.replace("=", "-")}`;
        const { cut, remaining } = cutInside(["message 1", "message 3", "message 4"]);
        const { url } = await proxy(test, urls[0], cut);
        const [sent, received] = [[], []];
        await create(stream);
        connect(url + path(stream), during(test), (data) => received.push(...messagesOf(JSON.parse(data))));
        for (const number of [1, 2, 3, 4, 5]) {
          const message = `message ${number}`;
          sent.push(message);
          await append(stream, [message]);
          await until(() => received.includes(message) || (number !== 2 && number !== 5 && !remaining.has(message)));
        }
        assert.deepEqual([received, [...remaining]], [sent, []]);
      });
    }
  }
});
