// Opens a page in Chromium, which closes when the test ends.
import { chromium } from "playwright-core";

/** `errors` gets the uncaught errors of the page. */
export async function newPage(test, errors) {
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--disable-background-networking", "--disable-component-update"] });
  test.after(() => browser.close());
  const page = await browser.newPage();
  page.on("pageerror", (error) => errors.push(error));
  return page;
}
