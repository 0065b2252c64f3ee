// The launcher of the driver for each JavaScript runtime.
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";
import { WebSocket, WebSocketServer } from "ws";

import { commandLauncher, secureLauncher, startProcess } from "../application.mjs";
import { readLines } from "../lines.mjs";
import { DEADLINE_MS } from "../wait.mjs";

const file = (name) => fileURLToPath(new URL(name, import.meta.url));
const env = { ...process.env, DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1" };
const overStdio = (...command) => () => commandLauncher([...command, file("stdio.mjs")], env);

async function bundle(name) {
  const { outputFiles } = await build({ entryPoints: [file(name)], bundle: true, format: "esm", write: false });
  return outputFiles[0].text;
}

/** Bundles a Worker, and returns a function that starts a process for it. */
export async function workerdWith(name) {
  writeFileSync(file("worker.bundle.js"), await bundle(name));
  return async (onExit) => {
    const command = ["workerd", "serve", file("workerd.capnp"), "--control-fd=1"];
    const { child, kill } = startProcess(command, { stdio: ["ignore", "pipe", "inherit"] });
    child.once("exit", onExit);
    const { port } = JSON.parse(await new Promise((resolve) => readLines(child.stdout, resolve)));
    return { port, kill };
  };
}

function overSocket(socket, onLine, onExit, kill) {
  socket.on("message", (data) => onLine(String(data)));
  socket.on("error", onExit).on("close", (code, reason) => onExit(`${code} ${reason}`));
  return { send: (line) => socket.send(line), kill };
}

export const RUNTIMES = {
  node: () => secureLauncher([process.execPath, file("stdio.mjs")]),
  bun: overStdio("bun", "--no-install"),
  deno: overStdio("deno", "run", "--allow-net=127.0.0.1", "--allow-env"),

  /** Each application is a page with its own connections. */
  async chromium() {
    const { chromium } = await import("playwright-core");
    const args = ["--disable-background-networking", "--disable-component-update"];
    const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args, timeout: DEADLINE_MS });
    const html = `<!doctype html><meta charset="utf-8"><script type="module">${await bundle("page.mjs")}</script>`;
    return async (onLine, onExit) => {
      const server = createServer((_, response) => response.setHeader("content-type", "text/html").end(html));
      await once(server.listen(0, "127.0.0.1"), "listening");
      const connected = once(new WebSocketServer({ server }), "connection");
      const page = (await browser.newPage()).on("pageerror", onExit);
      await page.goto(`http://127.0.0.1:${server.address().port}`, { timeout: DEADLINE_MS });
      const [socket] = await connected;
      return overSocket(socket, onLine, onExit, () => page.close());
    };
  },

  async workerd() {
    const start = await workerdWith("worker.mjs");
    return async (onLine, onExit) => {
      const { port, kill } = await start(onExit);
      const socket = new WebSocket(`ws://127.0.0.1:${port}`);
      await once(socket, "open");
      return overSocket(socket, onLine, onExit, kill);
    };
  },
};
