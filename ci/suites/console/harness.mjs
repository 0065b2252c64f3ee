// What all checks of the console use: nodes, browser pages, and assertions on what a page shows.
import assert from "node:assert/strict";
import { dirname, join } from "node:path";

import { chromium } from "playwright-core";

import { freePort, until } from "./programs.mjs";
import { serve } from "./serve.mjs";

/** @typedef {import("playwright-core").Page} Page */

export const [program, files, source, only = ""] = process.argv.slice(2);
export const work = import.meta.dirname;
export const TEXT = { "content-type": "text/plain" };
export const JSON_TYPE = { "content-type": "application/json" };
/** The browser resolves this name to loopback. */
export const OTHER_SITE = "other.test";
/** An upper bound for a loaded machine. No check waits for it unless it fails. */
const TIMEOUT_S = 40;

export const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  args: [
    "--disable-background-networking", "--disable-component-update", "--disable-gpu",
    // On a loaded machine, Chromium may end the scroll animation of a key press without any movement.
    "--disable-smooth-scrolling",
    `--host-resolver-rules=MAP ${OTHER_SITE} 127.0.0.1`, "--no-proxy-server",
  ],
});

/** A node, and the address of its console. */
export class Node {
  /** @type {Page[]} The pages that the current check has opened. */
  pages = [];

  /** @param {import("./client.mjs").Server} server */
  constructor(server) {
    Object.assign(this, { server, address: server.address, folder: dirname(server.data) });
  }

  async start() {
    await this.server.start();
    await this.server.ready();
    if (this.url) return;
    const port = source === "files" ? await freePort() : undefined;
    if (port) (await serve(this.address, port, files)).unref();
    this.url = port ? `http://127.0.0.1:${port}` : `http://${this.address}`;
  }

  /** Sends a request that must succeed, and returns the response's headers. */
  async call(method, path, body, headers = TEXT) {
    const response = await fetch(`http://${this.address}${path}`, { method, body, headers });
    assert(response.ok, `${method} ${path}: ${response.status} ${await response.text()}`);
    return response.headers;
  }

  /**
   * Opens a page. Each error in the browser's console must match `expected`.
   * @param {string} hash
   * @param {{expected?: RegExp, node?: Node} & import("playwright-core").BrowserContextOptions} options `node` serves the page.
   */
  async open(hash, { expected = /^$/, node = this, ...options } = {}) {
    const context = await browser.newContext({
      viewport: { width: 1200, height: 850 }, timezoneId: "UTC", reducedMotion: "reduce",
      permissions: ["clipboard-read", "clipboard-write"], ...options,
    });
    context.setDefaultTimeout(1000 * TIMEOUT_S);
    // All pages share the browser's clipboard, and the lanes run concurrently. So each page records what it has written there.
    await context.addInitScript(() => {
      const { clipboard } = navigator;
      const write = clipboard?.writeText.bind(clipboard);
      if (write) clipboard.writeText = (text) => write(text).then(() => { globalThis.lastCopied = text; });
    });
    const page = await context.newPage();
    this.pages.push(page);
    page.errors = [];
    page.on("pageerror", (error) => page.errors.push(`${error.stack}`));
    page.on("console", (message) => {
      const { url } = message.location();
      // On a loaded machine, a readiness probe may time out.
      const isExpected = expected.test(message.text()) || (url.includes("/readyz/") && message.text().includes("503"));
      if (message.type() === "error" && !isExpected) page.errors.push(`${message.text()} ${url}`);
    });
    page.on("dialog", (dialog) => { page.errors.push(`a script of a user opened a dialog: ${dialog.message()}`); dialog.dismiss(); });
    await page.goto(`${node.url}/${hash}`);
    return page;
  }
}

/** Waits until a condition holds, and returns its value. */
export const eventually = (condition) => until(condition, TIMEOUT_S);

/**
 * Waits until a part of the page shows a text.
 * @param {Page} page
 * @param {string | import("playwright-core").Locator} place
 * @param {string | RegExp} text
 */
export async function shows(page, place, text) {
  const locator = (typeof place === "string" ? page.locator(place) : place).filter({ visible: true });
  let seen = "";
  await eventually(async () => {
    seen = (await locator.allInnerTexts()).join("\n");
    return typeof text === "string" ? seen.includes(text) : text.test(seen);
  }).catch((cause) => { throw new Error(`${place} does not show ${text}, but:\n${seen.slice(0, 600)}`, { cause }); });
}

export const button = (page, name) => page.getByRole("button", { name, exact: true });
export const link = (page, name) => page.getByRole("link", { name, exact: true });
export const picture = (page, name) => page.screenshot({ path: join(work, `${name}.png`), fullPage: true });

/** The text that a page has last written to the clipboard. */
export const lastCopied = (page) => page.evaluate(() => globalThis.lastCopied);

/** Clicks a Copy button, and returns what it has copied. */
export async function copied(page, place) {
  await page.evaluate(() => delete globalThis.lastCopied);
  await place.hover();
  await button(place, "Copy").click();
  await shows(page, "#announcer", "Copied");
  return await eventually(() => lastCopied(page));
}

/** Enters a token on the sign-in page. */
export async function signIn(page, token) {
  await page.getByLabel("Token").fill(token);
  await button(page, "Sign in").click();
}
