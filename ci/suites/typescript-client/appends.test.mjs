// Concurrent calls of `append()` on one handle. The first is in flight while the others wait, so only those can be merged.
import assert from "node:assert/strict";
import { describe, it } from "node:test";

import { Holdfast } from "@holdfast/client";

import { create, gate, range, read, TOGETHER, until, urls } from "./cluster.mjs";
import { scripted } from "./servers.mjs";

const holdfast = new Holdfast({ urls });
const outcomes = (promises) => Promise.all(promises.map((each) => each.then(() => "stored", (error) => error.status ?? error.name)));

/** Each kind has the arguments for a number, and the outcome of such an append on its own. */
const KINDS = {
  valid: (number) => [[`${number}`], "stored"],
  bytes: (number) => [[new TextEncoder().encode(`${number}`)], "stored"],
  newSeq: (number) => [[`${number}`, { seq: `${number}` }], "stored"],
  oldSeq: (number) => [[`${number}`, { seq: "0" }], 409],
  opening: () => [["[1"], 400],
  closing: () => [["2]"], 400],
  empty: () => [[""], 400],
  otherType: (number) => [[`${number}`, { contentType: "text/plain" }], 409],
  aborted: (number) => [[`${number}`, { signal: AbortSignal.abort() }], "AbortError"],
};

describe("concurrent appends of a handle", TOGETHER, () => {
  for (const first of ["valid", "newSeq", "opening"]) {
    it(`have the outcomes that they would have alone: ${first}, and any other`, async () => {
      const name = `appends/${first}`;
      await create(name);
      const stream = holdfast.stream(name);
      const kinds = ["newSeq", ...Object.keys(KINDS).flatMap((second) => [first, second])];
      const calls = kinds.map((kind, at) => KINDS[kind](10 + at));
      assert.deepEqual(await outcomes(calls.map(([call]) => stream.append(...call))), calls.map(([, outcome]) => outcome));
      assert.deepEqual(await read(name), calls.flatMap(([, outcome], at) => (outcome === "stored" ? [10 + at] : [])));
    });
  }

  it("share a request, which is split if it is too large and survives the abort of one", async () => {
    const [bodies, leaving] = [[], new AbortController()];
    const fetchLimited = async (url, init) => {
      const body = await new Response(init.body).text();
      bodies.push(body);
      if (body === "[1,2]") leaving.abort();
      return body.length > 5 ? Response.json({ error: { code: "body_too_large" } }, { status: 413 }) : fetch(url, init);
    };
    await create("appends/split");
    const stream = new Holdfast({ urls, fetch: fetchLimited }).stream("appends/split");
    const appends = range(0, 5).map((number) => stream.append(`${number}`, { signal: number === 1 ? leaving.signal : undefined }));
    assert.deepEqual(await outcomes(appends), ["stored", "AbortError", "stored", "stored", "stored"]);
    assert.deepEqual([...new Set(bodies)], ["[0]", "[1,2,3,4]", "[1,2]", "[3,4]"]);
    assert.deepEqual(await read("appends/split"), range(0, 5));
  });

  it("keep their text and bytes in order", async () => {
    const stream = await holdfast.stream("appends/text", { contentType: "text/plain" }).create();
    const bytes = new TextEncoder().encode("cde");
    await Promise.all(["a", "ü", bytes.subarray(1), bytes.buffer].map((data) => stream.append(data)));
    assert.equal((await holdfast.read("appends/text"))[0].value, "aüdecde");
  });

  it("store what a reused buffer held at the call", async () => {
    const stream = await holdfast.stream("appends/reused").create();
    const buffer = Buffer.alloc(1);
    await Promise.all([
      stream.append(buffer.fill("1"), null),
      stream.append(buffer.fill("2")),
      stream.append(buffer.fill("3").buffer),
      stream.close({ body: buffer.fill("4") }),
      buffer.fill("5"),
    ]);
    assert.deepEqual(await read("appends/reused"), [1, 2, 3, 4]);
  });

  const LAST_WRITES = {
    close: (stream, options) => stream.close({ body: "9", ...options }),
    appendStream: (stream, options) => stream.appendStream(new Response("9").body, options),
  };
  for (const [method, write] of Object.entries(LAST_WRITES)) {
    it(`are not overtaken by ${method}(), also if one of them fails`, async () => {
      const stream = await holdfast.stream(`appends/${method}`).create();
      const calls = [stream.append("1"), stream.append("{"), stream.append("2"), stream.append("3", { key: "k" }), write(stream)];
      assert.deepEqual(await outcomes(calls), ["stored", 400, "stored", "stored", "stored"]);
      const stored = await read(`appends/${method}`);
      assert.deepEqual([stored.pop(), stored.sort()], [9, [1, 2, 3]]);
    });

    it(`do not delay the abort of ${method}(), or let it use the access token of the next user`, async () => {
      const [sent, response, leaving] = [[], gate(), new AbortController()];
      let user = "ann";
      const record = async (_, { headers }) => {
        sent.push(headers.get("authorization"));
        await response.opened;
        return new Response(null, { status: 204 });
      };
      const client = new Holdfast({ urls, token: () => user, fetch: record });
      const stream = client.stream("a");
      const settled = outcomes([stream.append("1")]);
      const [aborted, waiting] = [write(stream, { signal: leaving.signal }), write(stream)];
      await until(() => sent.length > 0);
      leaving.abort();
      await assert.rejects(aborted, /abort/i);
      user = "bob";
      client.resetToken();
      response.open();
      await assert.rejects(waiting, { code: "user_changed" });
      await settled;
      assert.deepEqual(sent, ["Bearer ann"]);
    });
  }

  it("are not sent with the access token of the next user", async () => {
    const sent = [];
    let user = "ann";
    const record = async (_, { headers, body }) => {
      sent.push(`${headers.get("authorization")} ${await new Response(body).text()}`);
      // The first append succeeds, although the user changes before its response.
      if (user === "ann") appends.push(switchUser());
      return new Response(null, { status: 204 });
    };
    const client = new Holdfast({ urls, token: () => user, fetch: record });
    const stream = client.stream("a");
    const switchUser = () => {
      user = "bob";
      client.resetToken();
      return stream.append("3");
    };
    const appends = [stream.append("1"), stream.append("2")];
    appends[0].catch(() => {});
    await assert.rejects(appends[1], { code: "user_changed" });
    await appends[2];
    assert.deepEqual(sent, ["Bearer ann [1]", "Bearer bob [3]"]);
  });

  it("fail together after an error that is not caused by one of them", async (test) => {
    const { url } = await scripted(test, [507, "disk_full"], [200]);
    const stream = new Holdfast({ urls: url }).stream("a");
    assert.deepEqual(await outcomes(["1", "2"].map((text) => stream.append(text))), [507, 507]);
  });
});

describe("a handle", TOGETHER, () => {
  it("appends only at the offset that was read", async () => {
    const stream = await holdfast.stream("appends/conditional").create();
    await stream.append(JSON.stringify("x".repeat(5000)), { ifOffset: "-1" });
    const [{ next }] = await holdfast.read("appends/conditional");
    const racing = await outcomes([1, 2].map((value) => stream.append(`${value}`, { ifOffset: next, key: `${value}` })));
    assert.deepEqual(racing.toSorted(), [412, "stored"]);
    const winner = racing.indexOf("stored") + 1;
    await stream.append(`${winner}`, { ifOffset: next, key: `${winner}` });
    const rejected = [{ ifOffset: next }, { ifOffset: "-1" }, { ifOffset: undefined }, { if_offset: next }].map((options) => stream.append("3", options));
    assert.deepEqual(await outcomes([...rejected, stream.close({ ifOffset: next })]), [412, 412, "TypeError", "TypeError", "TypeError"]);
    assert.deepEqual((await read("appends/conditional")).slice(1), [winner]);
  });

  it("appends with the content type that it has created", async () => {
    await (await holdfast.stream("appends/typed").create({ contentType: "text/plain" })).append("text");
    assert.equal((await holdfast.read("appends/typed"))[0].value, "text");
  });
});

it("positions in a closed source continue in all its forks after one reconnect", async () => {
  await holdfast.stream("appends/source").create({ body: "1", closed: true });
  const history = holdfast.history("appends/source");
  await Array.fromAsync(history);
  const forks = range(0, 8).map((number) => `appends/forks/${number}`);
  for (const fork of forks) {
    await holdfast.fork("appends/source", fork);
    await holdfast.stream(fork).append("2");
  }
  let follows = 0;
  const received = [];
  const counting = new Holdfast({ urls, fetch: (url, init) => ((follows += url.includes("/v1/follow")), fetch(url, init)) });
  const from = Object.fromEntries(forks.map((fork) => [fork, history.position]));
  for await (const { type, messages } of counting.follow({ prefix: "appends/forks/", from })) {
    if (received.push([type, ...messages.map(({ value }) => value)]) === forks.length) break;
  }
  assert.deepEqual(received, forks.map(() => ["messages", 2]));
  assert.ok(follows < forks.length, `${follows} requests`);
});
