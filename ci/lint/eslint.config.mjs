// The recommended rules of ESLint and typescript-eslint. Files run in Node.js, except for these.
import js from "@eslint/js";
import globals from "globals";
import typescript from "typescript-eslint";

const inBrowser = ["**/page.mjs", "node/api/src/http/console/**"];

export default [
  js.configs.recommended,
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ["**/*.{ts,tsx}"] })),
  { files: inBrowser, languageOptions: { globals: globals.browser } },
  { ignores: inBrowser, languageOptions: { globals: globals.node } },
];
