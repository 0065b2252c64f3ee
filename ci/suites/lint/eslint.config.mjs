// The recommended rules of ESLint and typescript-eslint. Files run in Node.js, except for these.
import js from "@eslint/js";
import globals from "globals";
import typescript from "typescript-eslint";

const inBrowser = ["**/page.mjs", "node/api/src/http/console/**"];

const forbid = (selector, message) => ({ selector, message });

/** Prettier puts each statement on its own line, and these rules keep it to one step. */
const oneStepPerStatement = {
  curly: ["error", "multi-line"],
  "no-nested-ternary": "error",
  "no-sequences": ["error", { allowInParentheses: false }],
  "no-restricted-syntax": [
    "error",
    forbid(
      ":matches(AssignmentExpression, UpdateExpression):not(ExpressionStatement > *, ForStatement > .update)",
      "Assign in a statement of its own.",
    ),
    forbid("VariableDeclaration[declarations.length>1]", "Declare one variable per statement."),
    forbid("VariableDeclarator[id.type=ArrayPattern][init.type=ArrayExpression]", "Declare one variable per statement."),
    forbid("AssignmentExpression[left.type=ArrayPattern][right.type=ArrayExpression]", "Assign one variable per statement."),
  ],
};

export default [
  js.configs.recommended,
  ...typescript.configs.recommended.map((config) => ({ ...config, files: ["**/*.{ts,tsx}"] })),
  { files: ["clients/typescript/src/**/*.ts"], rules: oneStepPerStatement },
  { files: inBrowser, languageOptions: { globals: globals.browser } },
  { ignores: inBrowser, languageOptions: { globals: globals.node } },
];
