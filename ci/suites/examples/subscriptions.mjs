// The examples of subscriptions, each with nodes of its own.
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { join } from "node:path";

import { Server } from "./client.mjs";
import { blocks, freePort, PATIENCE_S, Program, until } from "./programs.mjs";

/** @typedef {{folder: string, env: NodeJS.ProcessEnv}} Options */

/**
 * Creates a stream with two messages, and trims the first before any consumer runs.
 * @param {string} origin
 * @param {string} stream
 * @param {[object, object]} messages
 */
async function writeTrimmed(origin, stream, [trimmed, kept]) {
  const send = async (method, path, body) => {
    const response = await fetch(`${origin}/v1/${path}`, { method, headers: { "content-type": "application/json" }, body: JSON.stringify(body) });
    assert(response.ok, `${method} ${path}: ${await response.text()}`);
    return response.headers.get("stream-next-offset");
  };
  const offset = await send("PUT", `stream/${stream}`, trimmed);
  await send("POST", `stream/${stream}`, kept);
  await send("PUT", `snapshot/${stream}?offset=${offset}`, [0]);
  await send("PUT", `retention/${stream}?offset=${offset}`);
}

/** @param {Options} options */
export async function chatWorkers({ folder, env: inherited }) {
  const [setup, start, ask] = blocks(join(folder, "README.md"));
  const nodes = await Server.cluster("chat-workers", 3);
  await Promise.all(nodes.map((node) => node.start()));
  await Promise.all(nodes.map((node) => node.ready()));
  const env = { ...inherited, NODES: nodes.map((node) => node.url).join(",") };
  const run = (command, node = nodes[0]) => new Program(`set -e\n${command}`, folder, { ...env, HOLDFAST_URL: node.url });
  await run(setup).succeeds();
  await writeTrimmed(nodes[0].url, "support/trimmed", [{ question: "Is this lost?" }, { question: "Is this kept?" }]);
  await run(`holdfast stream create support/broken -t json; echo '[{"question":""},{"question":"flaky"}]' | holdfast stream append support/broken`).succeeds();
  const workers = start.split("\n").map((command) => run(command));

  /** Waits until every question has an answer, checks that none has two, and returns the answers. */
  async function answered(node, count, name = "ann") {
    const room = await until(async () => {
      const response = await fetch(`${node.url}/v1/stream/support/${name}?envelope=true`);
      const room = response.ok ? await response.json() : [];
      return room.filter(({ value }) => value.to).length >= count && room;
    }).catch(() => assert.fail(`fewer than ${count} answers:\n${workers.map((worker) => worker.output).join("")}`));
    const answers = room.map(({ value }) => value).filter((message) => message.to);
    // The inherited replies of a fork name the incarnation of its source.
    const plain = (offset) => offset.split("~")[0];
    const expected = room.filter(({ value }) => !value.to).map(({ offset, value: { question } }) => {
      return question ? [plain(offset), `You asked: ${question}`, "complete"] : [plain(offset), "", "failed"];
    });
    assert.deepEqual(answers.map(({ to, answer, closeReason }) => [plain(to), answer, closeReason]), expected);
    return answers;
  }

  // A trimmed cursor and a failing room hold up no other room.
  await until(async () => (await (await fetch(`${nodes[0].url}/v1/stream/support/trimmed?tail=100`)).text()).includes("You asked: Is this kept?"));

  // The lease holder is lost in the middle of a wake.
  const asking = run(ask);
  const lost = await until(() => workers.find((worker) => worker.output.includes('is answering "Where')));
  await lost.kill();
  await asking.succeeds();
  const survivor = workers.find((worker) => worker !== lost);
  assert.equal((await answered(nodes[0], 5)).at(-1).by, survivor.command.split(" ").at(-1));

  // Each node is lost in turn during a wake, and so is the leader of every group.
  for (const [at, node] of nodes.entries()) {
    const other = nodes[(at + 1) % nodes.length];
    const from = survivor.output.length;
    await run(`echo '{"question":"Is node ${at + 1} needed?"}' | holdfast stream append support/ann`, other).succeeds();
    await survivor.says(new RegExp(`is answering "Is node ${at + 1}`), PATIENCE_S, from);
    await node.kill();
    await answered(other, 6 + at);
    await node.start();
    await node.ready();
  }

  // The model fails in every attempt at the first question, and once at the second, which has attempts of its own.
  await answered(nodes[0], 2, "broken");

  await until(async () => {
    const headers = { "stream-forked-from": "/v1/stream/support/ann" };
    return (await fetch(`${nodes[0].url}/v1/stream/support/fork`, { method: "PUT", headers })).ok;
  });
  await run(`echo '{"question":"Is only this new?"}' | holdfast stream append support/fork`).succeeds();
  await answered(nodes[0], 9, "fork");
  await until(async () => {
    const response = await fetch(`${nodes[0].url}/cluster/subscriptions`);
    return response.ok && (await response.json()).subscriptions[0].pending_streams === 0;
  });
  await answered(nodes[0], 8);
  await survivor.kill("SIGTERM");
  assert.equal(await survivor.ended, 0, "the worker shuts down by itself");
  await Promise.all(nodes.map((node) => node.kill()));
}

/** @param {Options} options */
export async function webhookReceiver({ folder, env: inherited }) {
  const [serve, start, subscribe, printed] = blocks(join(folder, "README.md"));
  const address = `127.0.0.1:${await freePort()}`;
  const port = await freePort();
  const env = { ...inherited, HOLDFAST_URL: `http://${address}`, HOLDFAST_SERVER_LISTEN: address, PORT: port };
  const run = (command) => new Program(`set -e\n${command.replace(":8080", `:${port}`)}`, folder, env);
  const listed = (pattern) => until(async () => pattern.test(await run("holdfast subscription list").succeeds()));
  rmSync(join(folder, "data"), { recursive: true, force: true });
  const node = run(serve);
  await node.says(/listening on/);
  let receiver = run(start);
  await receiver.says(/Listening/);
  await run(subscribe).succeeds();
  await until(() => receiver.output.includes(printed));
  await listed(/shipping +webhook +active +0 /);

  const unsigned = await fetch(`http://127.0.0.1:${port}/`, { method: "POST", body: '{"subscription_id":"shipping","streams":[]}' });
  assert.equal(unsigned.status, 401);

  // A rotation does not interrupt deliveries, and a receiver that was down gets only what it missed.
  assert.match(await run("holdfast cluster rotate-webhook-key").succeeds(), /ds_/);
  await receiver.kill();
  await run(`echo '{"status":"packed"}' | holdfast stream append orders/1`).succeeds();
  await listed(/shipping +webhook +failed +1 /);
  receiver = run(start);
  await receiver.says(/orders\/1 \{"status":"packed"\}/);
  assert(!receiver.output.includes("paid"), receiver.output);
  await listed(/shipping +webhook +active +0 /);

  // A trimmed cursor and a stream that is not JSON hold up no other stream.
  await receiver.kill();
  await run("holdfast stream create orders/text -t text; echo text | holdfast stream append orders/text").succeeds();
  await writeTrimmed(env.HOLDFAST_URL, "orders/trimmed", [{ status: "lost" }, { status: "kept" }]);
  receiver = run(start);
  await receiver.says(/orders\/trimmed \{"status":"kept"\}/);
  await listed(/shipping +webhook +failed +1 .*a stream has failed/);
  await Promise.all([receiver.kill(), node.kill()]);
}
