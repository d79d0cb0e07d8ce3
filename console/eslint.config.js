import js from "@eslint/js";
import hooks from "eslint-plugin-react-hooks";
import { defineConfig } from "eslint/config";
import ts from "typescript-eslint";

/** Imports point one way: core, api, ui, views, shell. */
const layer = (name, forbidden) => ({
  files: [`src/${name}/**`],
  rules: { "no-restricted-imports": ["error", { patterns: forbidden }] },
});

export default defineConfig(
  { ignores: ["dist", "test-results", "eslint.config.js"] },
  js.configs.recommended,
  ts.configs.strictTypeChecked,
  {
    plugins: { "react-hooks": hooks },
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
    rules: {
      eqeqeq: ["error", "smart"],
      "max-lines": ["error", 300],
      "react-hooks/rules-of-hooks": "error",
      "react-hooks/exhaustive-deps": "error",
      "@typescript-eslint/explicit-module-boundary-types": "error",
      "@typescript-eslint/no-confusing-void-expression": ["error", { ignoreArrowShorthand: true }],
      "@typescript-eslint/restrict-template-expressions": ["error", { allowNumber: true }],
      "no-restricted-syntax": [
        "error",
        {
          selector: "[name=/^(dangerouslySetInnerHTML|innerHTML|outerHTML|insertAdjacentHTML)$/]",
          message: "Text from the cluster must never be parsed as HTML.",
        },
      ],
    },
  },
  layer("core", ["react", "**/api/*", "**/ui/*", "**/views/**", "**/shell/*"]),
  layer("api", ["**/ui/*", "**/views/**", "**/shell/*"]),
  layer("ui", ["**/views/**", "**/shell/*"]),
  layer("views", ["**/shell/*"]),
);
