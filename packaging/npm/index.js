// Real Holdfast nodes for tests.
/// <reference lib="esnext.disposable" preserve="true" />
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { closeSync, mkdtempSync, openSync, readFileSync, writeFileSync } from "node:fs";
import { createConnection } from "node:net";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

import { findBinary } from "./binary.js";
import { reservePort } from "./ports.js";

/**
 * @typedef {object} ServerOptions
 * @property {number} [nodes] The number of nodes; default 1. Three tolerate the loss of one.
 * @property {Record<string, string | number | boolean | string[]>} [settings] Such as `{ "http.max_body": "1MiB" }`.
 * @property {number} [timeoutMs] How long a node may take to become ready; default 60,000.
 */

/**
 * @typedef {object} ServerNode
 * @property {string} url
 * @property {number | undefined} pid The process, while it runs.
 * @property {() => Promise<void>} kill Sends SIGKILL, and waits for the exit.
 * @property {() => Promise<void>} restart Kills the node if it runs, and starts it with the same URL and data.
 * @property {() => string} log What the node has logged.
 */

/** @typedef {{ url: string, urls: string[], nodes: ServerNode[], stop(): Promise<void> } & AsyncDisposable} Server */

// Each line of its input lists the running nodes. The input ends when this process does, for any reason.
const WATCHDOG =
  'pids=; while read -r line; do pids=$line; done; [ -z "$pids" ] || { kill -9 $pids; sleep 1; }; rm -rf -- "$0"';
// A node starts only once the watchdog knows of it.
const LAUNCHER = 'read -r line && exec "$0" "$@"';

/**
 * Starts nodes on free ports with temporary data, and waits until they are ready. `stop()` removes the processes and
 * the data, and so does the end of this process.
 * @param {ServerOptions} [options]
 * @returns {Promise<Server>}
 */
export async function startServer({ nodes: count = 1, settings = {}, timeoutMs = 60_000 } = {}) {
  if (!Number.isInteger(count) || count < 1 || count > 12) {
    throw new RangeError(`nodes must be an integer from 1 to 12, not ${count}`);
  }
  const binary = await findBinary();
  const env = environment(count > 1 ? { ...clusterSettings(settings), ...settings } : settings);
  const ports = await Promise.all(Array.from({ length: count }, reservePort));
  const addresses = ports.map(({ port }) => `127.0.0.1:${port}`);
  const directory = mkdtempSync(join(tmpdir(), "holdfast-test-"));
  const cluster = count > 1 ? ["--cluster-name", basename(directory), "--join", addresses.join(",")] : [];
  const watchdog = shell([WATCHDOG, directory], { detached: true, stdio: ["pipe", "ignore", "ignore"] });
  // Otherwise the nodes would read a holdfast.toml in the application's directory.
  const config = join(directory, "holdfast.toml");
  writeFileSync(config, "version = 1\n");
  const running = () => nodes.flatMap(({ pid }) => pid ?? []);
  const report = () => watchdog.stdin?.write(`${running().join(" ")}\n`);
  /** @type {Promise<void> | undefined} */
  let stopped;

  /** @type {ServerNode[]} */
  const nodes = addresses.map((address, index) => {
    const id = String(index + 1);
    const data = join(directory, `node${id}`);
    /** @type {import("node:child_process").ChildProcess | undefined} */
    let child;
    const pid = () => (child && isRunning(child) ? child.pid : undefined);
    const log = () => readFileSync(`${data}.log`, "utf8");
    /** @param {string} what */
    const failure = (what) => new Error(`Holdfast node ${id} ${what}:\n${log().slice(-2000)}`);

    async function kill() {
      child?.kill("SIGKILL");
      if (child) await exited(child);
    }

    async function restart() {
      while (pid()) await kill();
      if (stopped) throw new Error("the Holdfast server has been stopped");
      const output = openSync(`${data}.log`, "a");
      const flags = ["--config", config, "--node-id", id, "--listen", address, "--data-dir", data, ...cluster];
      child = shell([LAUNCHER, binary, "serve", ...flags], { env, stdio: ["pipe", output, output] });
      closeSync(output);
      report();
      child.once("exit", report).stdin?.end("\n");
      for (const deadline = performance.now() + timeoutMs; ; ) {
        await sleep(20);
        // Without a quorum, a node cannot become ready.
        if (await responds(ports[index].port, running().length > count / 2 ? "/readyz/cluster" : "/healthz")) return;
        if (!pid()) throw failure(`has exited with ${child.exitCode ?? child.signalCode}`);
        if (performance.now() > deadline) throw failure(`is not ready after ${timeoutMs} ms`);
      }
    }

    return { url: `http://${address}`, get pid() { return pid(); }, kill, restart, log };
  });

  async function remove() {
    await Promise.all(nodes.map((node) => node.kill()));
    watchdog.stdin?.end();
    await exited(watchdog);
    for (const { release } of ports) release();
  }
  const stop = () => (stopped ??= remove());

  try {
    await Promise.all(nodes.map((node) => node.restart()));
  } catch (error) {
    await stop();
    throw error;
  }
  return { url: nodes[0].url, urls: nodes.map(({ url }) => url), nodes, stop, [Symbol.asyncDispose]: stop };
}

/**
 * What a cluster with these settings needs besides. With access control, its nodes must authenticate each other.
 * @param {NonNullable<ServerOptions["settings"]>} settings
 * @returns {Record<string, string>}
 */
function clusterSettings(settings) {
  const hasAccess = Object.keys(settings).some((name) => name.startsWith("access."));
  return { "cluster.bootstrap_node_id": "1", ...(hasAccess && { "cluster.secret": randomUUID() }) };
}

/**
 * The variables of this process, with `settings` instead of those that would configure a node.
 * @param {NonNullable<ServerOptions["settings"]>} settings
 * @returns {Record<string, string | undefined>}
 */
function environment(settings) {
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("HOLDFAST_")));
  for (const [name, value] of Object.entries(settings)) {
    env[`HOLDFAST_${name.replaceAll(".", "_").toUpperCase()}`] = String(value);
  }
  return env;
}

/**
 * Starts a script that does not keep this process alive.
 * @param {string[]} command
 * @param {import("node:child_process").SpawnOptions} options
 */
function shell(command, options) {
  const child = spawn("/bin/sh", ["-c", ...command], options);
  // A write fails only if the child has exited.
  child.stdin?.on("error", () => {});
  child.unref();
  return child;
}

/** @param {import("node:child_process").ChildProcess} child */
function isRunning(child) {
  return child.exitCode === null && child.signalCode === null;
}

/** @param {import("node:child_process").ChildProcess} child */
async function exited(child) {
  child.ref();
  if (isRunning(child)) await once(child, "exit");
}

/**
 * Whether a path returns 200. It uses a plain socket, because tests often mock `fetch` and `node:http`.
 * @param {number} port
 * @param {string} path
 * @returns {Promise<boolean>}
 */
function responds(port, path) {
  const socket = createConnection({ port, host: "127.0.0.1" });
  socket.setTimeout(5000, () => socket.destroy());
  socket.write(`GET ${path} HTTP/1.1\r\nHost: 127.0.0.1:${port}\r\nConnection: close\r\n\r\n`);
  return text(socket).then((response) => response.startsWith("HTTP/1.1 200"), () => false);
}
