// When shared requests leave. The server is a mock, and time is virtual.
import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { setImmediate as turn } from "node:timers/promises";

import { Holdfast } from "@holdfast/client";

import { during, range } from "./cluster.mjs";

const TOKEN_INTERVAL_MS = 25;
const STORED = { "stream-next-offset": "00000000000000000001~1", "stream-incarnation": "1" };
const PENDING = { status: 504, headers: {}, error: { code: "outcome_unknown", pending: true } };

/** Writers of 40 tokens per second each, in turns. A token is the time at which it was appended. */
class Simulation {
  now = 0;
  /** The share of the time for which the event loop is busy. */
  utilization = 0;
  /** Whether the group of the stream with this number is unavailable. */
  isStuck = () => false;
  #test;
  #roundTripMs;
  #writers;
  #activeMs = 0;
  #inFlight = 0;
  #seen;

  constructor(test, { writers, roundTripMs = 1, ...options }) {
    this.#test = test;
    this.#roundTripMs = roundTripMs;
    test.mock.timers.enable({ apis: ["setTimeout"] });
    // A mock function would record each of the many calls.
    Object.assign(performance, { now: () => this.now, eventLoopUtilization: () => ({ active: this.#activeMs }) });
    test.after(() => ["now", "eventLoopUtilization"].forEach((name) => delete performance[name]));
    const client = new Holdfast({ urls: "http://127.0.0.1", fetch: (url, init) => this.#fetch(new URL(url), init), ...options });
    const signal = during(test);
    this.#writers = range(0, writers).map((number) => client.writer(`s/${number}`, { contentType: "text/plain", signal }));
  }

  /** Returns what the server has seen in this time. `longestWaitMs` is that of a token of an available stream, until it was sent. */
  async run(ms, writers = this.#writers.length) {
    const seen = (this.#seen = { requests: 0, tokens: 0, longestWaitMs: 0, mostInFlight: 0 });
    for (const end = this.now + ms; this.now < end;) {
      this.now++;
      this.#activeMs += this.utilization;
      this.#test.mock.timers.tick(1);
      await this.#settle();
      for (let number = 0; number < writers; number++) {
        const phase = Math.floor((number * TOKEN_INTERVAL_MS) / writers);
        if (this.now % TOKEN_INTERVAL_MS === phase) void this.#writers[number].append(`${this.now} `);
      }
      await this.#settle();
    }
    return seen;
  }

  async #settle() {
    await turn();
    await turn();
  }

  async #fetch({ pathname, searchParams }, { body }) {
    const isShared = pathname === "/v1/append";
    const items = isShared ? JSON.parse(body).items : [{ stream: pathname, body: new TextDecoder().decode(body) }];
    const isStuck = ({ stream }) => this.isStuck(Number(stream.split("/").at(-1)));
    const seen = this.#seen;
    seen.requests++;
    seen.mostInFlight = Math.max(seen.mostInFlight, ++this.#inFlight);
    for (const token of items.flatMap((item) => (isStuck(item) ? [] : (item.body?.match(/\d+/g) ?? [])))) {
      seen.tokens++;
      seen.longestWaitMs = Math.max(seen.longestWaitMs, this.now - token);
    }
    const endsAfterMs = items.some(isStuck) ? Number(searchParams.get("wait_ms") ?? 5000) : this.#roundTripMs;
    setTimeout(() => this.#inFlight--, endsAfterMs);
    if (!isShared) {
      await new Promise((resolve) => setTimeout(resolve, endsAfterMs));
      return new Response(null, { status: 204, headers: STORED });
    }
    const lines = (result, includes) => new TextEncoder().encode(
      items.map((item, index) => (includes(item) ? `${JSON.stringify({ index, ...result })}\n` : "")).join(""),
    );
    const start = (controller) => {
      setTimeout(() => controller.enqueue(lines({ status: 200, headers: STORED }, (item) => !isStuck(item))), this.#roundTripMs);
      setTimeout(() => {
        controller.enqueue(lines(PENDING, isStuck));
        controller.close();
      }, endsAfterMs);
    };
    return new Response(new ReadableStream({ start }), { headers: { "content-type": "application/x-ndjson" } });
  }
}

/** The first appends have their own rules, and the averages take time. */
async function warmedUp(test, options) {
  const simulation = new Simulation(test, options);
  await simulation.run(400);
  return simulation;
}

describe("the pacing of shared requests", () => {
  it("sends at once while there is little to do", async (test) => {
    const simulation = await warmedUp(test, { writers: 50 });
    // Ten writers have a token every two or three milliseconds.
    await simulation.run(25, 10);
    assert.deepEqual(await simulation.run(100, 10), { requests: 40, tokens: 40, longestWaitMs: 0, mostInFlight: 1 });
    const { requests, tokens, longestWaitMs } = await simulation.run(100);
    assert(requests <= 51 && tokens >= 196 && longestWaitMs <= 2, `${requests} requests, ${tokens} tokens, ${longestWaitMs} ms`);
  });

  it("works with the stub of fake timers, which has no utilization", async (test) => {
    const simulation = await warmedUp(test, { writers: 10 });
    performance.eventLoopUtilization = () => undefined;
    assert.equal((await simulation.run(100)).tokens, 40);
  });

  it("pauses longer as the rate grows, and recovers", async (test) => {
    const simulation = await warmedUp(test, { writers: 1000 });
    const { requests, longestWaitMs } = await simulation.run(200);
    assert(requests <= 12 && longestWaitMs <= 40, `${requests} requests, ${longestWaitMs} ms`);
    await simulation.run(600, 200);
    assert((await simulation.run(50, 200)).longestWaitMs <= 2);
  });

  it("pauses while the event loop is busy, and recovers", async (test) => {
    const simulation = await warmedUp(test, { writers: 50 });
    simulation.utilization = 1;
    await simulation.run(500);
    assert.equal((await simulation.run(200)).requests, 10);
    simulation.utilization = 0.5;
    await simulation.run(300);
    assert((await simulation.run(100)).longestWaitMs <= 2);
  });

  for (const [batchIntervalMs, requests] of [[0, 200], [20, 10], [100, 2]]) {
    it(`keeps to a batchIntervalMs of ${batchIntervalMs}, whatever the load`, async (test) => {
      const simulation = await warmedUp(test, { writers: 50, batchIntervalMs });
      assert.equal((await simulation.run(200)).requests, requests);
      simulation.utilization = 1;
      await simulation.run(400);
      assert.equal((await simulation.run(200)).requests, requests);
    });
  }

  it("makes no token wait for a whole round trip to a distant server", async (test) => {
    const simulation = await warmedUp(test, { writers: 50, roundTripMs: 60 });
    const { tokens, longestWaitMs, mostInFlight } = await simulation.run(300);
    assert(tokens > 550 && longestWaitMs <= 30 && mostInFlight <= 4, `${tokens} tokens, ${longestWaitMs} ms, ${mostInFlight} in flight`);
  });

  for (const [writers, roundTripMs, stuck] of [[50, 1, 1], [50, 1, 17], [200, 1, 70], [50, 30, 1], [50, 30, 17]]) {
    it(`keeps serving while ${stuck} of ${writers} streams have no quorum, at a round trip of ${roundTripMs} ms`, async (test) => {
      const simulation = await warmedUp(test, { writers, roundTripMs });
      simulation.isStuck = (number) => number % 2 === 0 && number < 2 * stuck;
      // The server holds a request with such a stream for 500 ms.
      const { tokens, longestWaitMs, mostInFlight } = await simulation.run(700);
      assert(longestWaitMs <= 80 && mostInFlight <= 7, `${longestWaitMs} ms, ${mostInFlight} in flight`);
      assert(tokens >= 27 * (writers - stuck), `${tokens} tokens`);
    });
  }
});
