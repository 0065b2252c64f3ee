// The README's React component in Chromium and strict mode, and reconnects after the events of a browser.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { it } from "node:test";
import { fileURLToPath } from "node:url";

import { build } from "esbuild";

import { newPage } from "./browser.mjs";
import { append, close, create, range, remove, until, urls } from "./cluster.mjs";
import { serve } from "./servers.mjs";

const messages = (from, to) => range(from, to).map((number) => ({ text: `${number}` }));

/** `show(stream)` renders the component twice. */
async function bundle(url) {
  const resolveDir = fileURLToPath(new URL(".", import.meta.url));
  const [, component] = /```jsx\n(.*?)```/s.exec(readFileSync(`${resolveDir}/node_modules/@holdfast/client/README.md`, "utf8"));
  const contents = `${component}
    import { Holdfast } from "@holdfast/client";
    import { StrictMode } from "react";
    import { createRoot } from "react-dom/client";
    import { flushSync } from "react-dom";
    const holdfast = new Holdfast({ urls: "${url}", liveTimeoutMs: Infinity });
    const root = createRoot(document.querySelector("main"));
    window.texts = () => [...document.querySelectorAll("p")].map((each) => each.textContent).join(" ");
    window.show = (name) => flushSync(() => root.render(<StrictMode><Room name={name} /><Room name={name} /></StrictMode>));`;
  return (await build({ stdin: { contents, resolveDir, loader: "jsx" }, jsx: "automatic", bundle: true, write: false })).outputFiles[0].text;
}

it("useHistory() shows each state of a stream, and reconnects when the page resumes", { timeout: 120_000 }, async (test) => {
  const errors = [];
  const [page, content] = await Promise.all([newPage(test, errors), bundle(urls[0])]);
  await page.goto(await serve(test, (_, response) => response.writeHead(200, { "content-type": "text/html" }).end("<main></main>")));
  await page.addScriptTag({ content });
  async function shows(...texts) {
    const expected = [...texts, ...texts].join(" ");
    await until(async () => errors.length > 0 || (await page.evaluate("texts()")) === expected).catch(() => {});
    assert.deepEqual([await page.evaluate("texts()"), errors], [expected, []]);
  }

  await create("react/a", messages(0, 52));
  await page.evaluate("show('react/a')");
  await shows(...range(2, 52));
  await page.evaluate("document.querySelectorAll('button').forEach((button) => button.click())");
  await shows(...range(0, 52));

  assert.equal(await page.evaluate("show('react/b'), texts()"), "loading loading");
  await shows("missing");
  await create("react/b", messages(0, 1));
  await shows(0);
  for (const [number, event] of [[1, "dispatchEvent(new Event('online'))"], [2, "document.dispatchEvent(new Event('visibilitychange'))"]]) {
    const reconnected = page.waitForRequest(/\/v1\/follow/);
    await page.evaluate(event);
    await reconnected;
    await append("react/b", messages(number, number + 1));
    await shows(...range(0, number + 1));
  }
  await remove("react/b");
  await shows("missing");
  await create("react/b");
  await close("react/b", messages(7, 8));
  await shows(7, "ended");
  await page.evaluate("show('react//invalid')");
  await shows("error");
});
