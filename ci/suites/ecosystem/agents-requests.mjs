// A model of the requests that Electric Agents (agents-server 0.4 and its runtime) sends to a stream server. It does not run that product.
// Like Electric Agents, it retries only what the official client retries, and compares offsets as strings.
import assert from "node:assert/strict";
import { createPublicKey, verify } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { DurableStream, IdempotentProducer, stream } from "@durable-streams/client";
import { edgeUrl, forEachGroup, until } from "./cluster.mjs";

const root = `${edgeUrl}/v1/stream`;
const contentType = "application/json";
/** Electric Agents names the beginning of a stream by this offset of the reference server. */
const beginning = "0000000000000000_0000000000000000";

const open = (path) => new DurableStream({ url: `${root}/${path}`, contentType, batching: false });
const read = async (path) => (await open(path).stream({ live: false })).json();
const tail = async (path) => (await open(path).head()).offset;
const change = (operation, type, key, value = {}) => ({ type, key, value, headers: { operation } });
const withoutOffset = (event) => change(event.headers.operation, event.type, event.key, event.value);
const subscriptionUrl = (id) => `${root}/__ds/subscriptions/${encodeURIComponent(id)}`;

/** Sends one request, which must get one of the `expected` statuses. Returns its JSON body, if any. */
async function request(method, url, expected, { body, headers } = {}) {
  const response = await fetch(url, { method, headers: { "content-type": contentType, ...headers }, body: JSON.stringify(body) });
  const content = await response.text();
  assert.ok(expected.includes(response.status), `${method} ${url}: ${response.status} ${content}`);
  return content && JSON.parse(content);
}

/** Wakes agents by signed webhooks. The response keeps the lease, and the runtime acknowledges at the callback URL. */
async function webhookDispatch() {
  const deliveries = [];
  const handled = new Set();
  const receiver = createServer(async (incoming, response) => {
    deliveries.push({ signature: incoming.headers["webhook-signature"], body: await text(incoming) });
    response.writeHead(200, { "content-type": contentType }).end('{"ok":true}');
  });
  await once(receiver.listen(0, "127.0.0.1").unref(), "listening");
  const origin = `http://127.0.0.1:${receiver.address().port}`;

  return {
    prefix: "webhook:assistant",
    configuration: (id) => ({ type: "webhook", webhook: { url: `${origin}/_electric/subscription-webhooks/${encodeURIComponent(id)}` } }),
    async nextWake() {
      // A new leader may deliver a wake again.
      const { signature, body } = await until("a webhook", () => deliveries.find(({ body }) => !handled.has(JSON.parse(body).wake_id)));
      const { t, kid, ed25519 } = Object.fromEntries(signature.split(",").map((field) => field.split("=")));
      const { keys } = await request("GET", `${root}/__ds/jwks.json`, [200]);
      const key = createPublicKey({ key: keys.find((key) => key.kid === kid), format: "jwk" });
      assert.ok(verify(null, Buffer.from(`${t}.${body}`), key, Buffer.from(ed25519, "base64url")), "the signature is invalid");

      const wake = JSON.parse(body);
      handled.add(wake.wake_id);
      assert.equal(wake.callback_url, `${subscriptionUrl(wake.subscription_id)}/callback`);
      return { ...wake, ackUrl: wake.callback_url, token: wake.callback_token };
    },
  };
}

/** Wakes agents through the wake stream of a runner, which claims the subscription that each event names. */
async function runnerDispatch() {
  const wakeStream = "runners/desktop/wake";
  await DurableStream.create({ url: `${root}/${wakeStream}`, contentType });
  const events = [];
  const live = await stream({ url: `${root}/${wakeStream}`, live: true });
  live.subscribeJson(({ items }) => void events.push(...items));

  return {
    prefix: "runner:desktop",
    configuration: () => ({ type: "pull-wake", wake_stream: wakeStream }),
    async nextWake() {
      for (;;) {
        const event = await until("a wake event", () => events.shift());
        assert.equal(event.type, "wake");
        const url = subscriptionUrl(event.subscription_id);
        const claim = await request("POST", `${url}/claim`, [200, 409], { body: { worker: "desktop" } });
        if (!claim.error) return { ...claim, ackUrl: `${url}/ack` };
        assert.match(claim.error.code, /^(NO_PENDING_WORK|ALREADY_CLAIMED)$/);
      }
    },
    stop: () => live.cancel(),
  };
}

/** Gives the agent with this stream a subscription of its own. */
async function link(path, dispatch) {
  const id = `${dispatch.prefix}:${path.split("/")[1]}`;
  await request("GET", subscriptionUrl(id), [404]);
  await request("PUT", subscriptionUrl(id), [201], { body: { ...dispatch.configuration(id), streams: [path], description: id } });
  return { path, dispatch, subscription: subscriptionUrl(id), runs: [] };
}

async function spawn(path, dispatch) {
  const body = JSON.stringify([change("insert", "entity_created", "entity-created")]);
  await DurableStream.create({ url: `${root}/${path}`, contentType, body });
  return link(path, dispatch);
}

/** Sends a message, and starts the run that it causes. Returns a function that completes the run. */
async function startRun(agent, key) {
  await open(agent.path).append(JSON.stringify(change("insert", "inbox", key, { payload: "Name a colour" })));
  const wake = await agent.dispatch.nextWake();
  const pending = wake.streams.find((stream) => stream.has_pending);
  assert.equal(pending.path, agent.path);
  // The runtime handles only the events from the wake's tail on.
  const input = (await read(agent.path)).filter((event) => event.headers.offset >= pending.tail_offset);
  assert.deepEqual([input[0]?.type, input[0]?.key, input[0]?.headers.offset], ["inbox", key, pending.tail_offset]);

  // The Agents server forwards the runtime's write token, which means nothing to a stream server.
  const headers = { authorization: "Bearer write-token" };
  const options = { epoch: wake.generation, autoClaim: true, headers, onError: assert.ifError };
  const producer = new IdempotentProducer(open(agent.path), `entity-${agent.path}`, options);
  const write = (...events) => {
    for (const event of events) producer.append(JSON.stringify(event));
    agent.runs.push(...events);
    return producer.flush();
  };
  const acknowledge = async (fields) => {
    const body = { wake_id: wake.wake_id, generation: wake.generation, ...fields };
    const response = await request("POST", wake.ackUrl, [200], { body, headers: { authorization: `Bearer ${wake.token}` } });
    assert.equal(response.ok, true);
  };
  await write(change("insert", "run", key, { status: "started" }));

  return async () => {
    await write(change("insert", "text", key, { text: "Red" }), change("update", "run", key, { status: "completed" }), change("insert", "manifest", key));
    await acknowledge({ acks: [] });
    const offset = await tail(agent.path);
    await acknowledge({ acks: [{ stream: agent.path, offset }], done: true });
    const { streams } = await request("GET", agent.subscription, [200]);
    assert.deepEqual(streams.map((stream) => [stream.path, stream.acked_offset]), [[agent.path, offset]]);
  };
}

/** Forks after the last event that matches. The offsets of the events identify its append, and its position in that append. */
async function forkAfter(source, path, matches) {
  const events = await read(source);
  const last = events.findLastIndex(matches);
  const first = events.findIndex((event) => event.headers.offset === events[last].headers.offset);
  const headers = {
    "stream-forked-from": new URL(`${root}/${source}`).pathname,
    "stream-fork-offset": events[first - 1]?.headers.offset ?? beginning,
    "stream-fork-sub-offset": String(last - first + 1),
  };
  await request("PUT", `${root}/${path}`, [201], { headers });

  // In the fork, the append that was cut ends at the cut. All offsets have its token, and so compare with those of its wakes.
  const end = await tail(path);
  const inherited = events.slice(0, last + 1).map((event, at) => {
    const offset = at < first ? event.headers.offset.replace(/~.*/, end.slice(end.indexOf("~"))) : end;
    return { ...event, headers: { ...event.headers, offset } };
  });
  assert.deepEqual(await read(path), inherited);
}

const webhook = await webhookDispatch();
const runner = await runnerDispatch();
const agents = [await spawn("assistant/hosted/main", webhook), await spawn("assistant/local/main", runner)];

// Each run keeps its lease and its producer's state while a leader is replaced.
await forEachGroup(async (killLeader, group) => {
  const completions = await Promise.all(agents.map((agent) => startRun(agent, `message-${group}`)));
  await killLeader();
  await Promise.all(completions.map((complete) => complete()));
});
for (const agent of agents) {
  const written = (await read(agent.path)).filter((event) => event.type !== "entity_created" && event.type !== "inbox");
  assert.deepEqual(written.map(withoutOffset), agent.runs);
}

// A fork is an agent of its own, and can be forked again: at its own run, at an inherited one, and in the first append.
const source = agents[0];
const history = await read(source.path);
const completed = (event) => event.type === "run" && event.value.status === "completed";
await forkAfter(source.path, "assistant/branch/main", completed);
const branch = await link("assistant/branch/main", runner);
const complete = await startRun(branch, "alternative");
await complete();
await forkAfter(branch.path, "assistant/own/main", completed);
await forkAfter(branch.path, "assistant/inherited/main", (event) => completed(event) && event.key !== "alternative");
await forkAfter(branch.path, "assistant/empty/main", (event) => event.type === "entity_created");
assert.deepEqual(await read(source.path), history);

// Stopping an agent unlinks and closes its stream.
await request("DELETE", `${source.subscription}/streams/${encodeURIComponent(source.path)}`, [204]);
assert.deepEqual((await request("GET", source.subscription, [200])).streams, []);
const { finalOffset } = await open(source.path).close({ body: JSON.stringify(change("insert", "entity_stopped", "stopped")) });
assert.equal((await read(source.path)).at(-1).headers.offset, finalOffset);

runner.stop();
console.log("agents-requests: modelled agents were woken by webhook and pull-wake, completed their runs while leaders were killed, and were forked");
