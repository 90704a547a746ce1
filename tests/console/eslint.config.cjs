const { configs } = require("@eslint/js");

const PARSES_MARKUP = ["innerHTML", "outerHTML", "insertAdjacentHTML", "setHTMLUnsafe", "srcdoc", "write"];

module.exports = [
  configs.recommended,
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
