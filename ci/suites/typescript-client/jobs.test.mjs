// A response counts its own attempts, and its job succeeds only once it has ended.
import assert from "node:assert/strict";
import { json } from "node:stream/consumers";
import { describe, it } from "node:test";

import { FailResponse, Holdfast, RetryLater } from "@holdfast/client";

import { create, during, ending, gate, status, subscribe, subscription, TOGETHER, until, urls } from "./cluster.mjs";
import { patient } from "./patience.mjs";
import { never, serve } from "./servers.mjs";

const holdfast = new Holdfast({ urls });
const DAY_MS = 86_400_000;

const answerOf = (id, question) => `replies/${id}/${question}`;
const drained = (id) => until(async () => (await status(id)).pending_streams === 0);
const hasText = (stream, text) => until(async () => (await (await fetch(holdfast.url(stream))).text()) === text);

/** Asks two questions in one stream. The second is answered at once. */
async function chat(test, id, handleFirst, { settings, work, client = holdfast } = {}) {
  await subscribe(id, settings);
  await create(`${id}/chat ü;:`, ["first", "second"]);
  const handler = ({ value }, job) =>
    (value === "first" ? handleFirst(answerOf(id, value), job) : client.respond(answerOf(id, value), ["next"], { job }));
  void client.work(id, handler, { signal: during(test), onError() {}, ...work });
}

/** A client whose requests hang after `die()`, as if its process had been killed. */
function mortal() {
  const death = gate();
  let isDead = false;
  function die() {
    isDead = true;
    death.open();
  }
  async function send(url, init) {
    if (isDead) return never();
    const response = await fetch(url, init);
    return isDead ? never() : response;
  }
  return { client: new Holdfast({ urls, fetch: send, onRetry() {} }), die, died: death.opened };
}

/** Runs a function for each webhook, and responds as its platform does if it dies. */
async function serveFunction(test, id, handle) {
  const url = await serve(test, async (request, response) => {
    const process = mortal();
    const handler = (message, job) => handle(process, message, job);
    const handled = process.client.handleWebhook(await json(request), handler, { signal: during(test), onError() {} });
    const result = await Promise.race([handled, process.died]);
    response.writeHead(result ? 200 : 504).end(JSON.stringify(result));
  });
  await holdfast.subscription(id).create({ start: "now", pattern: `${id}/*`, webhook: { url } });
}

describe("jobs", TOGETHER, patient(() => {
  describe("the limit on attempts", () => {
    it("holds for a function that dies in the second message of a webhook", async (test) => {
      let calls = 0;
      await serveFunction(test, "dying", ({ client, die }, { value }, job) => {
        const source = () => (value === "short" ? ["whole"] : (calls++, die(), never()));
        return client.respond(answerOf("dying", value), source, { job, maxAttempts: 2 });
      });
      await create("dying/chat", ["short", "long"]);
      assert.deepEqual([await ending(answerOf("dying", "long")), calls], [["", "failed"], 2]);
      await drained("dying");
    });

    it("holds for attempts that the server does not count", async (test) => {
      const attempts = [];
      await chat(test, "revoked", (answer, job) => holdfast.respond(answer, async function* () {
        attempts.push(job.attempt);
        yield "part";
        await hasText(answer, "part");
        await subscription("DELETE", `revoked/wakes/${job.generation}`);
        await never();
      }, { job, maxAttempts: 3 }), { work: { concurrency: 4 } });
      assert.deepEqual([await ending(answerOf("revoked", "first")), attempts], [["part", "failed"], [1, 1, 1]]);
      await drained("revoked");
    });

    it("ends a response whose worker dies in the subscription's last attempt", async (test) => {
      // If the lease of the last job expired before its acknowledgement, the stream would be parked.
      await subscribe("parking", { max_attempts: 2, lease_ttl_ms: 10_000 });
      await create("parking/chat", ["question"]);
      const answer = answerOf("parking", "question");
      const { client, die, died } = mortal();
      const handler = (_, job) => client.respond(answer, () => (job.attempt === 1 ? assert.fail() : (die(), never())), { job, signal: during(test) });
      void client.work("parking", handler, { signal: during(test), onError() {} });
      await died;
      void holdfast.work("parking", (_, job) => holdfast.respond(answer, assert.fail, { job }), { signal: during(test), onError() {} });
      assert.deepEqual(await ending(answer), ["", "failed"]);
      await drained("parking");
    });

    it("saves the progress after a retried response, so that the next has the subscription's attempts", async (test) => {
      const generations = [];
      await subscribe("saved");
      await create("saved/chat", ["first", "second"]);
      void holdfast.work("saved", async ({ value }, job) => {
        await holdfast.respond(answerOf("saved", value), () => (value === "first" && job.attempt === 1 ? assert.fail() : ["whole"]), { job });
        generations.push(job.generation);
      }, { signal: during(test), turnMs: DAY_MS, onError() {} });
      await until(() => generations.length === 2);
      assert.notEqual(generations[0], generations[1]);
    });

    it("is left to a duplicate job that claims the response before this one has closed it", async (test) => {
      const answer = answerOf("outranked", "first");
      const write = async (method, fence, fields) => {
        const headers = { "content-type": "text/plain", "stream-seq": `f${fence.repeat(40)}.000000.5.;`, ...fields };
        assert.ok((await holdfast.fetch(holdfast.url(answer), { method, headers, body: "part" })).ok);
      };
      await write("PUT", "0");
      let overtaken;
      async function send(url, init) {
        const request = `${[...new Headers(init.headers)]} ${await new Response(init.body).text()}`;
        if (request.includes("failed")) await (overtaken ??= write("POST", "e"));
        return fetch(url, init);
      }
      const waiting = gate();
      const client = new Holdfast({ urls, fetch: send, onRetry: () => overtaken && waiting.open() });
      const outcome = gate();
      await chat(test, "outranked", (name, job) => {
        const responding = client.respond(name, assert.fail, { job });
        outcome.open(responding.catch((error) => (waiting.open(), error)));
        return responding;
      });
      await waiting.opened;
      await write("POST", "f", { "stream-closed": "true" });
      assert.equal((await outcome.opened).closeReason, "complete");
    });

    it("continues after a stored attempt whose Stream-Seq has only a rank", async (test) => {
      const answer = answerOf("upgraded", "first");
      const headers = { "content-type": "text/plain", "stream-seq": `f${"0".repeat(40)}.000000+` };
      assert.ok((await holdfast.fetch(holdfast.url(answer), { method: "PUT", headers, body: "part" })).ok);
      await chat(test, "upgraded", (name, job) => holdfast.respond(name, ["whole"], { job, maxAttempts: 1 }));
      assert.deepEqual(await ending(answer), ["whole", "complete"]);
    });
  });

  describe("the acknowledgement", () => {
    const failingOnce = (job) => () => (job.attempt === 1 ? Promise.reject(new Error("429")) : ["whole"]);
    for (const [id, handle] of Object.entries({
      caught: (answer, job) => holdfast.respond(answer, failingOnce(job), { job }).catch(() => {}),
      unawaited: (answer, job) => void holdfast.respond(answer, failingOnce(job), { job }).catch(() => {}),
      invalid: (answer, job) => holdfast.respond(answer, ["whole"], { job, maxAttempts: job.attempt - 1 }).catch(() => {}),
      beside: (answer, job) => Promise.allSettled([
        holdfast.respond(answer, failingOnce(job), { job }),
        holdfast.respond(`${answer}-title`, ["title"], { job }),
      ]),
      generator: (answer, job) => (job.attempt === 1 ? (function* () {})() : holdfast.respond(answer, ["whole"], { job })),
    })) {
      it(`waits for the ending (${id})`, async (test) => {
        await chat(test, id, handle);
        await ending(answerOf(id, "second"));
        assert.equal(await (await fetch(holdfast.url(answerOf(id, "first")))).text(), "whole");
      });
    }

    for (const [id, recover, expected] of [
      ["fallback", (answer, job) => holdfast.respond(answer, ["other"], { job }), ["other", "complete"]],
      ["closed", (answer) => holdfast.cancel(answer), ["", "cancelled"]],
    ]) {
      it(`needs no retry if the handler ends the response itself (${id})`, async (test) => {
        let calls = 0;
        await chat(test, id, (answer, job) => (calls++, holdfast.respond(answer, assert.fail, { job }).catch(() => recover(answer, job))));
        await ending(answerOf(id, "second"));
        assert.deepEqual([await ending(answerOf(id, "first")), calls], [expected, 1]);
      });
    }

    it("leaves a response that begins after it with one attempt", async (test) => {
      let begin;
      await chat(test, "belated", (answer, job) => void (begin = () => holdfast.respond(answer, assert.fail, { job })));
      await ending(answerOf("belated", "second"));
      assert.equal((await begin()).closeReason, "failed");
    });

    it("omits a handler that returns because its lease seems lost", async (test) => {
      let calls = 0;
      // The renewals succeed, but their responses are lost.
      const client = new Holdfast({ urls, onRetry() {}, fetch: async (url, init) => {
        const response = await fetch(url, init);
        return calls === 1 && url.endsWith("/ack") && !JSON.parse(init.body).done ? Promise.reject(new TypeError("lost")) : response;
      } });
      const handle = (_, { signal }) => ++calls === 1 && new Promise((resolve) => signal.addEventListener("abort", resolve));
      await chat(test, "doubtful", handle, { client, settings: { lease_ttl_ms: 2000 } });
      await ending(answerOf("doubtful", "second"));
      assert(calls > 1);
    });
  });

  describe("FailResponse", () => {
    for (const [id, contentType, chunks, message, expected] of [
      ["refused", "text/plain", [], "No credit.", "No credit."],
      ["cut", "text/plain", ["Becau"], "No credit.", "Becau\n\nNo credit."],
      ["unexplained", "text/plain", ["Becau"], undefined, "Becau"],
      ["typed", "application/json", ["Becau"], { error: "credit" }, '["Becau",{"error":"credit"}]'],
    ]) {
      function* source() {
        yield* chunks;
        throw new FailResponse(message);
      }

      it(`ends the response at once, with and without a job (${id})`, async (test) => {
        const endings = [await holdfast.respond(answerOf(id, "plain"), source, { contentType })];
        const errors = [];
        const handle = async (answer, job) => endings.push(await holdfast.respond(answer, source, { job, contentType }));
        await chat(test, id, handle, { work: { onError: (error) => errors.push(error) } });
        await ending(answerOf(id, "second"));
        assert.deepEqual([endings.map(({ closeReason }) => closeReason), errors], [["failed", "failed"], []]);
        for (const question of ["plain", "first"]) assert.deepEqual(await ending(answerOf(id, question)), [expected, "failed"]);
      });
    }

    it("ends the response although its message cannot be stored", async (test) => {
      const errors = [];
      const source = () => Promise.reject(new FailResponse({ error: "not text" }));
      await chat(test, "unstorable", (answer, job) => holdfast.respond(answer, source, { job }), { work: { onError: (error) => errors.push(error.name) } });
      await ending(answerOf("unstorable", "second"));
      await assert.rejects(holdfast.respond(answerOf("unstorable", "plain"), source), TypeError);
      for (const question of ["plain", "first"]) assert.deepEqual(await ending(answerOf("unstorable", question)), ["", "failed"]);
      assert.deepEqual(errors, ["TypeError"]);
    });

    it("yields to an earlier stop", async (test) => {
      const stopFirst = (answer) => () => holdfast.cancel(answer).then(() => Promise.reject(new FailResponse("late")));
      const plain = answerOf("preceded", "plain");
      const endings = [await holdfast.respond(plain, stopFirst(plain))];
      await chat(test, "preceded", async (answer, job) => endings.push(await holdfast.respond(answer, stopFirst(answer), { job })));
      await ending(answerOf("preceded", "second"));
      assert.deepEqual(endings.map(({ closeReason }) => closeReason), ["cancelled", "cancelled"]);
    });
  });

  describe("a stop", () => {
    const delay = (client, answer, job) => client.respond(answer, () => Promise.reject(new RetryLater(DAY_MS)), { job });
    const isReport = (init) => typeof init.body === "string" && init.body.includes(`"delay_ms":${DAY_MS}`);

    it("ends the delay of its job", async (test) => {
      await chat(test, "delayed", (answer, job) => delay(holdfast, answer, job).catch(() => {}));
      await until(async () => (await status("delayed")).deferred_streams.length === 1);
      await holdfast.cancel(answerOf("delayed", "first"), { create: true });
      assert.deepEqual(await ending(answerOf("delayed", "second")), ["next", "complete"]);
    });

    it("prevents a delay that is not yet reported", async (test) => {
      await chat(test, "undelayed", (answer, job) => delay(holdfast, answer, job).finally(() => holdfast.cancel(answer)));
      assert.deepEqual(await ending(answerOf("undelayed", "second")), ["next", "complete"]);
    });

    it("ends a delay whose report is in flight", async (test) => {
      const [reporting, waiting] = [gate(), gate()];
      const client = new Holdfast({ urls, fetch: async (url, init) => {
        if (isReport(init)) await (reporting.open(), waiting.opened);
        return fetch(url, init);
      } });
      const stopper = new Holdfast({ urls, fetch: (url, init) => fetch(url, init).finally(() => url.includes("/subscriptions/") && waiting.open()) });
      await chat(test, "overtaken", (answer, job) => delay(client, answer, job), { client });
      await reporting.opened;
      await stopper.cancel(answerOf("overtaken", "first"));
      assert.deepEqual(await ending(answerOf("overtaken", "second")), ["next", "complete"]);
    });

    it("succeeds without the permission to end the delay", async (test) => {
      const denial = () => Response.json({ error: { code: "forbidden", message: "denied" } }, { status: 403 });
      const stopper = new Holdfast({ urls, fetch: async (url, init) => (url.includes("/subscriptions/") ? denial() : fetch(url, init)) });
      await chat(test, "denied", (answer, job) => delay(holdfast, answer, job));
      await until(async () => (await status("denied")).deferred_streams.length === 1);
      assert.equal((await stopper.cancel(answerOf("denied", "first"))).closeReason, "cancelled");
    });
  });
}));
