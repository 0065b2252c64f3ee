// A window with the example, as its user sees it.
import assert from "node:assert/strict";
import { isDeepStrictEqual } from "node:util";

import { until } from "./programs.mjs";

/** Only ends a test that hangs. A lower value in the environment makes a failing test fail sooner. */
export const PATIENCE_SECONDS = Number(process.env.PATIENCE_SECONDS ?? 90);

/**
 * @param {() => unknown} read
 * @param {unknown} expected
 */
export async function eventually(read, expected) {
  await until(async () => isDeepStrictEqual(await read(), expected), PATIENCE_SECONDS).catch(() => {});
  assert.deepEqual(await read(), expected);
}

/** Runs in the page. A message is the text of its parts, with all but plain text in brackets. */
function textsOf(articles) {
  function textOf(part) {
    if (part.matches(".text")) return part.textContent;
    if (!part.matches("header")) return `[${part.alt ?? part.textContent}]`;
    const [, title, status] = part.children;
    return `[${title.textContent}: ${status.textContent.replace(/, no\. \w{6}$/, "")}]`;
  }
  const selector = ".text, .tool header, .notice, .file, img";
  return articles.map((article) => [...article.querySelectorAll(selector)].map(textOf).join(""));
}

export class Window {
  /** @param {import("playwright-core").Page} page */
  constructor(page) {
    this.page = page;
  }

  /**
   * @param {import("playwright-core").BrowserContext} context
   * @param {string} url
   */
  static async open(context, url) {
    const window = new Window(await context.newPage());
    await window.page.goto(url);
    await window.page.getByLabel("Message", { exact: true }).waitFor();
    return window;
  }

  /** The URL of the chat's route. */
  get route() {
    const { origin, pathname } = new URL(this.page.url());
    return `${origin}/api/chats${pathname}`;
  }

  /** @param {string} name */
  button(name) {
    return this.page.getByRole("button", { name, exact: true });
  }

  /** @param {string} question */
  async ask(question) {
    await this.page.getByLabel("Message", { exact: true }).fill(question);
    await this.button("Send").click();
  }

  /**
   * Waits until the page has exactly these messages.
   * @param {string[]} expected
   */
  shows(...expected) {
    return eventually(() => this.page.locator("article").evaluateAll(textsOf), expected);
  }

  /**
   * Also waits until it takes another question, and checks that no request has failed.
   * @param {string[]} expected
   */
  async settlesOn(...expected) {
    await this.shows(...expected);
    await this.button("Send").waitFor();
    await this.shows(...expected);
    assert.deepEqual(await this.page.locator(":is(main, nav) [role=alert]").allTextContents(), []);
  }

  /**
   * The same, before and after a reload.
   * @param {string[]} expected
   */
  async keeps(...expected) {
    await this.settlesOn(...expected);
    await this.page.reload();
    await this.settlesOn(...expected);
  }

  /** @param {string[]} titles */
  async lists(...titles) {
    if (titles.length === 0) await this.page.getByText("Your chats will appear here.").waitFor();
    await eventually(() => this.page.locator("nav li a").allTextContents(), titles);
  }

  /**
   * @param {"Rename" | "Delete"} action
   * @param {string} title
   */
  async choose(action, title) {
    await this.page.getByRole("link", { name: title, exact: true }).hover();
    await this.button(`${action} ${title}`).click();
  }
}
