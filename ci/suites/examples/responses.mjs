// The code of docs/guides/responses.md, and what that page says of `EventSource`, in Chromium.
import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";

import { Holdfast } from "./clients/typescript/dist/index.js";
import { blocks, until } from "./programs.mjs";
import { servePage } from "./sites.mjs";

/** The page's table of permissions, as options of `holdfast token create`. */
const ROLES = {
  ASK: "--rights create,append --on questions",
  ANSWER: "--rights subscribe,read,create,append,delete --on questions --on wake --on answers --on __ds/chat",
  STOP: "--rights create,append --on answers",
  READ: "--rights read --on answers",
};

/** @param {{node: object, guide: string, open: Function, shows: Function}} options */
export async function responses({ node, guide, open, shows }) {
  // ci/recipes/run tests the recipes for model SDKs, which follow these sections.
  const code = ["Ask and answer", "Fail with a message", "Stop"].flatMap((heading) => blocks(guide, heading));
  const [pageScript] = blocks(guide, "EventSource");
  const commands = Object.entries(ROLES).map(([role, rights]) => {
    return `export ${role}=$(holdfast token create ${role.toLowerCase()} ${rights} --file access.toml)`;
  });
  const tokens = node.token ? await node.create(commands) : {};

  const prompts = [];
  const provider = new EventEmitter();
  async function* generate(prompt) {
    if (prompts.push(prompt) > 1) return yield "The whole answer.";
    const failure = once(provider, "failure");
    yield "Partial";
    await failure;
    throw new Error("scripted model error");
  }

  /** The page's functions, with the access token of a role. */
  async function as(role) {
    const file = join(node.folder, `responses-${role}.mjs`);
    writeFileSync(file, ["let holdfast, generate;", "export const use = (...given) => [holdfast, generate] = given;", ...code].join("\n"));
    const module = await import(pathToFileURL(file));
    module.use(new Holdfast({ urls: node.url, token: tokens[role] }), generate);
    return module;
  }
  const [{ ask }, { answerQuestions }, { stop }, { show }] = await Promise.all(Object.keys(ROLES).map(as));

  // Both readers start before the response exists.
  const access = tokens.READ ? `access_token=${tokens.READ}&` : "";
  const script = pageScript.replace("/v1/follow?", `${node.url}/v1/follow?${access}`);
  const html = `<p id="answer"></p><p id="state"></p><p id="direct"></p><script>const id = "retried"; ${script}</script>`;
  const page = await open(await servePage(html));
  const shown = {};
  const readers = ["retried", "stopped"].map((id) => show(id, (...rendered) => { shown[id] = rendered; }));

  await ask("stopped", "Never mind");
  await stop("stopped");
  await ask("retried", "Why?");
  await ask("retried", "Why?");
  assert.deepEqual(JSON.parse(await node.stream("questions/retried")), [{ prompt: "Why?" }]);

  async function watch() {
    await shows(page, "#answer", /^Partial$/);
    await until(() => shown.retried?.[0] === "Partial");
    await page.evaluate((url) => {
      const { EventSource, direct } = globalThis;
      const source = new EventSource(url);
      source.addEventListener("data", ({ data }) => direct.append(data));
      source.onerror = () => source.readyState === EventSource.CLOSED && direct.append(", closed");
    }, `${node.url}/v1/stream/answers/retried?${access}offset=-1&live=sse`);
    await shows(page, "#direct", /^Partial$/);
    provider.emit("failure");
    await shows(page, "#state", /^complete$/);
    await shows(page, "#answer", /^The whole answer\.$/);
    await shows(page, "#direct", /^Partial, closed$/);
  }
  const shutdown = new AbortController();
  await Promise.all([answerQuestions(shutdown.signal), watch().finally(() => shutdown.abort()), ...readers]);
  assert.deepEqual(shown, { retried: ["The whole answer.", "complete"], stopped: ["", "cancelled"] });
  assert.deepEqual(prompts, ["Why?", "Why?"]);
  assert.equal((await stop("retried")).closeReason, "complete");
}
