import js from "@eslint/js";
import { defineConfig } from "eslint/config";
import tseslint from "typescript-eslint";

export default defineConfig(
  { ignores: ["src/schema.ts", "eslint.config.js", "dist"] },
  js.configs.recommended,
  tseslint.configs.recommendedTypeChecked,
  {
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: import.meta.dirname } },
    rules: { "max-lines": ["error", 450] },
  },
  {
    // Everything outside src/node/ also runs in browsers.
    ignores: ["src/node/**", "src/**/*.test.ts"],
    rules: {
      "no-restricted-imports": ["error", { patterns: ["node:*", "**/node/*"] }],
      "no-restricted-globals": ["error", "process", "Buffer"],
    },
  },
);
