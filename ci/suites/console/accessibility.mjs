// Checks of keyboard use, small screens and contrast.
/* global document, getComputedStyle, Node */
import assert from "node:assert/strict";

import { eventually, JSON_TYPE, lastCopied, picture, shows } from "./harness.mjs";

/** @param {import("./harness.mjs").Node} node */
export async function keyboard(node) {
  const page = await node.open("");
  await shows(page, "main", "New stream");
  const { keyboard } = page;
  /** Presses Tab until an element of this name has the focus, which must be visible. */
  const tabTo = async (name) => {
    for (let tries = 0; tries < 40; tries++) {
      await keyboard.press("Tab");
      const focused = await page.evaluate(() => {
        const { activeElement: element } = document;
        const name = element.labels?.[0]?.innerText ?? element.getAttribute("aria-label") ?? element.innerText ?? "";
        return { name: name.trim(), isVisible: getComputedStyle(element).outlineStyle !== "none" || element === document.body };
      });
      assert(focused.isVisible, `the focus on "${focused.name}" is not visible`);
      if (focused.name.startsWith(name)) return;
    }
    throw new Error(`the Tab key does not reach "${name}"`);
  };
  await tabTo("New stream");
  await keyboard.press("Enter");
  await tabTo("Name");
  await keyboard.type("typed");
  await picture(page, "keyboard");
  await keyboard.press("Enter");
  await shows(page, "h1", "typed");
  await shows(page, ".content", "The stream is empty.");
  await tabTo("Append text");
  await keyboard.type("by keyboard");
  await keyboard.press("Control+Enter");
  await shows(page, ".content", "by keyboard");
  await page.getByRole("region", { name: "Stream content" }).focus();
  for (const key of ["ArrowDown", "ArrowRight", "Enter"]) await keyboard.press(key);
  await eventually(async () => await lastCopied(page) === "by keyboard\n");
  await tabTo("Delete stream");
  await keyboard.press("Enter");
  await keyboard.press("Escape");
  await eventually(async () => await page.getByRole("dialog").count() === 0);
}

/** Texts whose contrast is below that of WCAG AA. */
const weakTexts = (page) => page.evaluate(() => {
  const canvas = Object.assign(document.createElement("canvas"), { width: 1, height: 1 }).getContext("2d", { willReadFrequently: true });
  const paint = (...colors) => {
    canvas.clearRect(0, 0, 1, 1);
    for (const color of colors) { canvas.fillStyle = color; canvas.fillRect(0, 0, 1, 1); }
    const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data].map((part) => part / 255)
      .map((part) => (part <= 0.04045 ? part / 12.92 : ((part + 0.055) / 1.055) ** 2.4));
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
  };
  const weak = [];
  for (const element of document.querySelectorAll("body *")) {
    const text = [...element.childNodes].filter((node) => node.nodeType === Node.TEXT_NODE).map((node) => node.data.trim()).join("");
    if (!text || !element.checkVisibility() || element.closest(":disabled, .unseen, noscript, option")) continue;
    const behind = [];
    for (let place = element; place; place = place.parentElement) behind.unshift(getComputedStyle(place).backgroundColor);
    const [page, letters] = [paint(...behind), paint(...behind, getComputedStyle(element).color)].sort((one, other) => other - one);
    const contrast = (page + 0.05) / (letters + 0.05);
    if (contrast < 4.5) weak.push(`${text.slice(0, 30)}: ${contrast.toFixed(1)}`);
  }
  return weak;
});

/** Asserts that the page does not scroll sideways, and that all its text has enough contrast. */
export async function assertReadable(page, name) {
  const { width } = page.viewportSize();
  const wide = await page.evaluate(() => document.documentElement.scrollWidth);
  assert(wide <= width, `${name} is ${wide} px wide on a screen of ${width} px`);
  assert.deepEqual(await weakTexts(page), [], name);
}

/** Every view on a phone of 360 px and at 200 % zoom, light and dark: nothing is cut, and everything is readable. */
export async function phone(node) {
  const message = '{"text":"a message for a small screen, which is longer than a line of it"}';
  await node.call("PUT", "/v1/stream/small/json", message, JSON_TYPE);
  const views = { streams: "?prefix=small", bucket: "bucket/small", stream: "stream/small/json", cluster: "cluster", rates: "rates" };
  for (const colorScheme of ["dark", "light"]) {
    const page = await node.open("", { colorScheme, viewport: { width: 360, height: 740 } });
    for (const [name, hash] of Object.entries(views)) {
      await page.goto(`${node.url}/#/${hash}`);
      await shows(page, "main", { stream: "a small screen", cluster: "Healthy", rates: "Requests" }[name] ?? "Last append");
      for (const width of [360, 640]) {
        await page.setViewportSize({ width, height: 740 });
        await assertReadable(page, `${name}, ${colorScheme}`);
      }
      await page.setViewportSize({ width: 360, height: 740 });
      await picture(page, `phone-${colorScheme}-${name}`);
    }
    const background = await page.evaluate(() => getComputedStyle(document.body).backgroundColor);
    assert.equal(background.match(/\d+/g).every((part) => Number(part) < 60), colorScheme === "dark", background);
  }
}
