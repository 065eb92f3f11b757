import js from "@eslint/js";
import globals from "globals";

export default [
  { ignores: ["pages/vendor/**"] },
  js.configs.recommended,
  {
    files: ["pages/**/*.js"],
    languageOptions: { ecmaVersion: 2024, sourceType: "module", globals: globals.browser },
    linterOptions: { reportUnusedDisableDirectives: "error" },
    rules: {
      eqeqeq: "error",
      "no-control-regex": "off", // the message browser matches control characters in payloads
      "no-eval": "error",
      "no-implied-eval": "error",
      "no-new-func": "error",
      "no-var": "error",
      "object-shorthand": "error",
      "prefer-const": "error",
      "prefer-template": "error",
      // These APIs would render names and messages as HTML.
      "no-restricted-properties": ["error", ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property, message: "use lit-html" }))],
      "no-restricted-imports": ["error", { patterns: ["**/unsafe-*"] }],
    },
  },
];
