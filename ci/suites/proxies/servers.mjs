// Starts proxies in front of a node, with the configurations of docs/operations/proxies.md: addresses and folders are replaced in its text.
import { spawn } from "node:child_process";
import { mkdirSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { freePort } from "../examples/programs.mjs";

const work = resolve(process.env.CARGO_TARGET_DIR ?? "target", "proxies");
const running = [];

/** Starts a program, with its output in a log below target/proxies. `stop` ends it. */
export function start(name, command, args, env = {}) {
  const log = openSync(join(work, `${name}.log`), "w");
  const child = spawn(command, args, { stdio: ["ignore", log, log], env: { ...process.env, ...env } });
  child.on("error", (error) => console.log(`${name} does not start: ${error.message}`));
  running.push(child);
  return child;
}

/** Ends all programs. */
export async function stop() {
  const ended = running.map((child) => child.exitCode !== null || child.signalCode !== null || !child.pid
    ? undefined : new Promise((done) => child.once("exit", done)));
  for (const child of running) child.kill();
  await Promise.race([Promise.all(ended), sleep(5000)]);
  for (const child of running) child.kill("SIGKILL");
}

/** An empty folder below target/proxies. */
export function folder(name) {
  const path = join(work, name);
  rmSync(path, { recursive: true, force: true });
  mkdirSync(path, { recursive: true });
  return path;
}

/** Waits until a URL answers with this status. */
async function answers(url, status) {
  for (let tries = 0; tries < 300; tries++) {
    const answer = await fetch(url).catch(() => undefined);
    await answer?.body?.cancel();
    if (answer?.status === status) return;
    await sleep(100);
  }
  throw new Error(`${url} does not answer ${status}: see the logs in ${work}`);
}

/** The code blocks below a heading of the page. */
function blocks(heading) {
  const section = readFileSync("docs/operations/proxies.md", "utf8").split(/^#{2,} /m).find((part) => part.startsWith(`${heading}\n`));
  const found = [...(section ?? "").matchAll(/^```.*\n([^]*?)^```$/gm)].map(([, block]) => block.trim());
  if (!found.length) throw new Error(`docs/operations/proxies.md shows no configuration below "${heading}"`);
  return found;
}

/** Replaces words in a text, which must contain each of them. */
function adapted(text, words) {
  for (const [word, other] of words) {
    if (!text.includes(word)) throw new Error(`docs/operations/proxies.md has no "${word}" where the test replaces it`);
    text = text.replaceAll(word, other);
  }
  return text;
}

/**
 * Starts nginx with these directives in its `http` block, and its files in `place`.
 * @param {string} name
 * @param {string} place
 * @param {string} directives
 */
function startNginx(name, place, directives) {
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path ${join(place, kind)};`);
  writeFileSync(join(place, "nginx.conf"), `
    ${process.getuid() === 0 ? "user root;" : ""}
    daemon off;
    pid ${join(place, "pid")};
    events {}
    http {
      access_log off;
      ${temporary.join("\n")}
      ${directives}
    }`);
  start(name, "nginx", ["-p", place, "-c", join(place, "nginx.conf"), "-e", "stderr"]);
}

/** nginx with the configuration of the page, optionally with the cache and its lock, and a second server with nginx's defaults. */
export async function nginx(name, upstream, withCache, withLock = false) {
  const place = folder(name), [port, bare] = [await freePort(), await freePort()];
  const site = adapted(blocks("nginx")[0], [["127.0.0.1:4437", upstream], ["listen 80;", `listen 127.0.0.1:${port};`]]);
  const cache = withCache ? adapted(blocks("Caching")[0], [["/var/cache/nginx/holdfast", join(place, "cache")]]) : "";
  startNginx(name, place, `
    ${cache}
    ${withLock ? blocks("Collapsing long-polls")[0] : ""}
    ${site}
    server {
      listen 127.0.0.1:${bare};
      location / { proxy_pass http://${upstream}; }
    }`);
  await answers(`http://127.0.0.1:${port}/nothing`, 404);
  return { url: `http://127.0.0.1:${port}`, bare: `http://127.0.0.1:${bare}` };
}

/**
 * nginx with the page's configuration that authorizes requests, and with one user.
 * @param {string} upstream
 * @param {string} user
 * @param {string} password
 */
export async function authorizingNginx(upstream, user, password) {
  const name = "nginx-that-authorizes";
  const place = folder(name), port = await freePort();
  const users = join(place, "htpasswd");
  writeFileSync(users, `${user}:{PLAIN}${password}\n`, { mode: 0o600 });
  startNginx(name, place, adapted(blocks("Access rules in a proxy")[0], [
    ["127.0.0.1:4437", upstream],
    ["listen 80;", `listen 127.0.0.1:${port};`],
    ["/etc/nginx/demo.htpasswd", users],
  ]));
  await answers(`http://127.0.0.1:${port}/nothing`, 403);
  return `http://127.0.0.1:${port}`;
}

/** Caddy with the configuration of the page, without a certificate. */
export async function caddy(upstream) {
  const place = folder("caddy"), port = await freePort();
  const site = adapted(blocks("Caddy")[0], [["127.0.0.1:4437", upstream], ["streams.example.com {", `http://127.0.0.1:${port} {`]]);
  writeFileSync(join(place, "Caddyfile"), `{\n\tadmin off\n\tauto_https off\n}\n${site}\n`);
  start("caddy", "caddy", ["run", "--adapter", "caddyfile", "--config", join(place, "Caddyfile")], {
    XDG_DATA_HOME: place, XDG_CONFIG_HOME: place,
  });
  await answers(`http://127.0.0.1:${port}/nothing`, 404);
  return `http://127.0.0.1:${port}`;
}
