// The example "Per-user streams in a web application", in a browser, with a node of its own.
import assert from "node:assert/strict";
import { readFileSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";

import { blocks, freePort, Program, until } from "./programs.mjs";
import { rejectsOtherSites } from "./sites.mjs";

/** Short, so that tokens expire during the test. */
const TOKEN_SECONDS = 8;

/** Every code block of the guide, except its commands, is an excerpt of the example. */
function checkGuide(guide, folder) {
  const trimmed = (text) => text.replace(/^ +/gm, "");
  const files = ["holdfast.toml", "access.toml", "server.mjs", "page.mjs"];
  const example = trimmed(files.map((file) => readFileSync(join(folder, file), "utf8")).join(""));
  for (const block of blocks(guide).filter((block) => !block.startsWith("export "))) {
    assert(example.includes(trimmed(block)), `the example lacks this code of the guide:\n${block}`);
  }
}

export async function perUserStreams({ folder, guide, env: inherited, open, shows }) {
  checkGuide(guide, folder);
  const [nodePort, port] = [await freePort(), await freePort()];
  const server = `http://127.0.0.1:${nodePort}`;
  const origin = `http://127.0.0.1:${port}`;
  const env = { ...inherited, HOLDFAST_URL: server, HOLDFAST_TOKEN: undefined, PORT: port, TOKEN_SECONDS };
  const settings = { HOLDFAST_SERVER_LISTEN: `127.0.0.1:${nodePort}`, HOLDFAST_HTTP_CORS_ORIGIN: origin, HOLDFAST_ACCESS_JWT_LEEWAY: "0s" };
  const [serve, start] = blocks(join(folder, "README.md"));
  rmSync(join(folder, "data"), { recursive: true, force: true });
  // Only expiry ends a live read in this test.
  const node = new Program(serve, folder, { ...env, ...settings, HOLDFAST_HTTP_SSE_LIFETIME: "1h" });
  await node.says(/listening on/);
  assert.equal(statSync(join(folder, "jwt.secret")).mode & 0o777, 0o600);
  const backend = new Program(start, folder, env);
  await backend.says(/Open http/);
  await rejectsOtherSites(origin, "/sign-in?user=ann");

  async function signIn(user) {
    const page = await open(origin);
    page.liveTokens = new Set();
    page.on("response", (response) => {
      const request = response.request();
      if (request.method() === "POST" && request.url().includes("/v1/follow") && response.ok()) {
        page.liveTokens.add(request.headers().authorization);
      }
    });
    await page.selectOption("#sign-in select", user);
    await page.click("#sign-in button");
    await shows(page, "#state", new RegExp(`^Signed in as ${user}\\.$`));
    return page;
  }
  async function addNote(page, text) {
    await page.fill("#add input", text);
    await page.click("#add button");
    await shows(page, "#add input", /^$/);
  }
  const notes = (user) => `${server}/v1/stream/users/${user}/notes`;
  const status = async (url, authorization, options) => {
    const headers = { "content-type": "application/json", ...(authorization && { authorization }) };
    return (await fetch(url, { ...options, headers })).status;
  };

  // One name is a prefix of the other.
  const [ann, anna] = await Promise.all([signIn("ann"), signIn("anna")]);
  await addNote(ann, "<b>first</b>");
  await addNote(anna, "private");
  await shows(ann, "#notes", /^<b>first<\/b>$/);
  await shows(anna, "#notes", /^private$/);

  for (const [page, owner, result] of [[ann, "anna", /403/], [anna, "ann", /403/], [ann, "ann", /^Read 1 notes/]]) {
    await page.selectOption("#read-other select", owner);
    await page.click("#read-other button");
    await shows(page, "#result", result);
  }
  const issued = await ann.context().request.post(`${origin}/token`, { headers: { origin } });
  const token = `Bearer ${(await issued.json()).token}`;
  const forbidden = [
    [notes("anna"), { method: "POST", body: "{}" }],
    [`${server}/users/streams`],
    [notes("ann"), { method: "DELETE" }],
  ];
  assert.deepEqual(await Promise.all(forbidden.map(([url, options]) => status(url, token, options))), [403, 403, 403]);
  assert.equal(await status(notes("ann")), 401);

  // The node ends the live read when its token expires, and the client reconnects with a new one.
  const known = ann.liveTokens.size;
  await until(() => ann.liveTokens.size > Math.max(known, 1));
  assert.equal(await status(notes("ann"), [...ann.liveTokens][0]), 401, "the first token has expired");
  await addNote(ann, "second");
  await shows(ann, "#notes", /^<b>first<\/b>second$/);
  await shows(anna, "#notes", /^private$/);

  // A session that ends elsewhere gets no further token, which ends its live read.
  await anna.context().request.post(`${origin}/sign-out`, { headers: { origin } });
  await shows(anna, "#state", /^Not signed in/);

  const commands = blocks(guide).find((block) => block.startsWith("export "));
  assert.match(await new Program(`set -e\n${commands}`, folder, env).succeeds(), /"text":"second"/);
  await Promise.all([backend.kill(), node.kill()]);
}
