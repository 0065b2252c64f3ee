// Loops of one client neither miss messages nor delay each other.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { Holdfast } from "@holdfast/client";

import { close, collect, create, during, gate, remove, toArray, TOGETHER, urls } from "./cluster.mjs";

describe("gaps", TOGETHER, () => {
  for (const live of ["auto", "poll"]) {
    for (const [name, start, expected] of [
      ["the beginning", () => ({}), [1, 2, 3]],
      ["the last messages", () => ({ last: 2 }), [2, 3]],
      ["a deleted incarnation", (next) => ({ from: { next } }), ["deleted", 1, 2, 3]],
    ]) {
      it(`a loop from ${name} joins another whose request is in flight (${live})`, async (test) => {
        const [stream, sent, joined] = [`gaps/${name} ${live}`, gate(), gate()];
        const next = await new Holdfast({ urls }).writer(stream, { create: true }).append(0);
        await remove(stream);
        await create(stream, [1, 2, 3]);
        const held = (...request) => (sent.open(), joined.opened.then(() => fetch(...request)));
        const client = new Holdfast({ urls, live, fetch: held });
        const loop = () => collect(client.history(stream, { ...start(next), signal: during(test) }));
        const loops = [loop(), await sent.opened.then(loop)];
        joined.open();
        for (const { sees } of loops) await sees(stream, expected);
        await close(stream, [4]);
        for (const { sees } of loops) await sees(stream, [...expected, 4, "closed"]);
      });
    }
  }

  it("fails rather than skip data that the stream still has", async () => {
    const writer = new Holdfast({ urls }).writer("gaps/skipped", { create: true });
    const [first, second] = await Promise.all([1, 2, 3].map((number) => writer.append(number)));
    await writer.close();
    const body = JSON.stringify({ streams: { "gaps/skipped": second } });
    const client = new Holdfast({ urls, fetch: (url, init) => fetch(url, init.body ? { ...init, body } : init) });
    for (const from of [undefined, { next: first }]) {
      await assert.rejects(toArray(client.history("gaps/skipped", { from })), { message: /has skipped/ });
    }
  });
});
