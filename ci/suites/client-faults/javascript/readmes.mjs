// Runs every JavaScript block of both READMEs from before the first fault until after the last.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Holdfast } from "@holdfast/client";

import { DEADLINE_MS, until, within } from "../wait.mjs";
import { SECTIONS } from "./sections.mjs";

const AsyncFunction = (async () => {}).constructor;
const load = (name) => import(name);

/** The JavaScript blocks below each heading. */
function blocksOf(markdown) {
  const blocks = {};
  let heading;
  for (const [, title, language, code] of markdown.matchAll(/^#+ ([^\n]+)|^```(\w*)\n(.*?)^```/gms)) {
    heading = title ?? heading;
    if (["js", "ts", "javascript", "typescript"].includes(language)) (blocks[heading] ??= []).push(code);
  }
  return blocks;
}

/** Makes a block a function of its free variables, which returns the value of `expression` at the end of the block. */
function compile(code, urls) {
  const body = code
    .replace(/^import (\{[^}]*\}) from (".*");/gm, "const $1 = await load($2);")
    .replace(/^export /gm, "")
    // The section provides a model whose output outlasts the faults.
    .replace(/^const generate = .*/m, "")
    .replace(/http:\/\/(?:127\.0\.0\.1|localhost):(\d+)/g, (_, port) => urls[port - 4437]);
  return (scope, expression = "") =>
    new AsyncFunction("scope", "load", `with (scope) {\n${body}\nreturn ${expression};\n}`)(scope, load);
}

export class Readmes {
  #sections = [];
  #finishing = false;

  constructor({ name, cluster, proxy, root }) {
    Object.assign(this, { name, cluster, proxy, root });
  }

  async start() {
    const { cluster, proxy: { urls } } = this;
    for (const [path, sections] of Object.entries(SECTIONS)) {
      const blocks = blocksOf(readFileSync(`${this.root}/${path}`, "utf8"));
      assert.deepEqual(Object.keys(blocks).sort(), Object.keys(sections).sort(), `sections.mjs must cover ${path}`);
      for (const [heading, run] of Object.entries(sections)) {
        const section = { name: `${path}, "${heading}"`, blocks: blocks[heading].length, isReady: false };
        assert.equal(run.length - 1, section.blocks, `sections.mjs must run every block of ${section.name}`);
        const holdfast = new Holdfast({ urls, retryMs: DEADLINE_MS });
        const context = { cluster, urls, holdfast, ticks: () => this.#ticks(), ready: () => (section.isReady = true) };
        // Both READMEs use the same bucket.
        const own = (code) => (path === "README.md" ? code.replaceAll("chats/", "readme/") : code);
        section.done = run(context, ...blocks[heading].map((code) => compile(own(code), urls))).catch((cause) => {
          throw new Error(`${section.name} has failed`, { cause });
        });
        this.#sections.push(section);
      }
    }
    for (const section of this.#sections) await until(`${section.name} to start`, () => section.isReady);
  }

  async finish() {
    this.#finishing = true;
    for (const { name, done } of this.#sections) await within(name, done);
    return [];
  }

  summary() {
    return `${this.#sections.reduce((sum, { blocks }) => sum + blocks, 0)} blocks`;
  }

  async *#ticks() {
    for (let tick = 0; !this.#finishing; await sleep(4 * this.cluster.paceMs())) yield tick++;
  }
}
