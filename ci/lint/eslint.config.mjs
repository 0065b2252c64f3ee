// ESLint's recommended rules. Files run in Node.js, except for these.
import js from "@eslint/js";
import globals from "globals";

const inBrowser = ["**/page.mjs", "node/api/src/http/console/**"];

export default [
  js.configs.recommended,
  { files: inBrowser, languageOptions: { globals: globals.browser } },
  { ignores: inBrowser, languageOptions: { globals: globals.node } },
];
