// What a page downloads of the package.
import assert from "node:assert/strict";
import { it } from "node:test";
import { gzipSync } from "node:zlib";

import { build } from "esbuild";

const BYTES_MAX = 20_000;

for (const [name, contents] of Object.entries({
  "a page that only reads": `import { HoldfastReader } from "@holdfast/client";
    export { useHistory } from "@holdfast/client/react";
    const holdfast = new HoldfastReader({ urls: location.origin });
    export const updates = [holdfast.history("rooms/1"), holdfast.chat("chats/1").follow()];`,
  "loadChat()": 'export { loadChat } from "@holdfast/client/ai-sdk";',
})) {
  it(`${name} imports under 20 kB, gzipped`, async (test) => {
    const options = { bundle: true, minify: true, format: "esm", platform: "browser", external: ["react"], write: false };
    const { outputFiles } = await build({ stdin: { contents, resolveDir: import.meta.dirname }, ...options });
    const bytes = gzipSync(outputFiles[0].contents).length;
    test.diagnostic(`${bytes} bytes`);
    assert(bytes < BYTES_MAX, `${bytes} bytes`);
  });
}
