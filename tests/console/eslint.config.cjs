const { stripTypeScriptTypes } = require("node:module");
const { configs } = require("@eslint/js");

const PARSES_MARKUP = ["innerHTML", "outerHTML", "insertAdjacentHTML", "setHTMLUnsafe", "srcdoc", "write"];

module.exports = [
  configs.recommended,
  // typescript-eslint does not support TypeScript 7. Stripping the types keeps every line and column.
  {
    files: ["**/*.ts"],
    processor: { preprocess: (text) => [stripTypeScriptTypes(text)], postprocess: (messages) => messages.flat() },
  },
  {
    rules: {
      eqeqeq: ["error", "smart"],
      "no-eval": "error",
      "no-restricted-properties": ["error", ...PARSES_MARKUP.map((property) => ({ property, message: "Use dom.js." }))],
      // tsc checks names, and knows the browser's.
      "no-undef": "off",
      "prefer-const": "error",
    },
  },
];
