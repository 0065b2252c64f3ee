// The JavaScript blocks of the repository's README are a complete program.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { it } from "node:test";

import { urls } from "./cluster.mjs";

it("runs the README's program as shown", () => {
  const blocks = [...readFileSync(new URL("README.md", import.meta.url), "utf8").matchAll(/^```js\n(.*?)^```/gms)];
  const program = blocks.map(([, code]) => code).join("");
  // Its subscription outlasts it, and must not match the streams of other tests.
  const input = program.replace("http://127.0.0.1:4437", urls[0]).replaceAll("chats/", "readme/");
  const output = execFileSync(process.execPath, ["--input-type=module"], { input, cwd: import.meta.dirname, encoding: "utf8" });
  assert.equal(output, "Hello, world\n");
});
