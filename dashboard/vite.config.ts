import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

import tailwindcss from "@tailwindcss/vite";
import react from "@vitejs/plugin-react";
import { defineConfig, type Plugin } from "vitest/config";

const WORKER_PACKAGES = ["@noble/ciphers", "@noble/curves", "@noble/hashes", "hash-wasm"];

function licenseOf(name: string): string {
  return readFileSync(new URL(`node_modules/${name}/LICENSE`, import.meta.url), "utf8");
}

/** Ship the licenses of the font and of the worker. Vite collects only those of the page's JavaScript modules. */
const otherLicenses: Plugin = {
  name: "other-licenses",
  generateBundle() {
    const font = licenseOf("@fontsource-variable/inter");
    this.emitFile({ type: "asset", fileName: "assets/inter-license.txt", source: font });
    const worker = WORKER_PACKAGES.map((name) => `## ${name}\n\n${licenseOf(name)}`).join("\n");
    this.emitFile({ type: "asset", fileName: "assets/vault-worker-licenses.txt", source: worker });
  },
};

export default defineConfig(({ command }) => ({
  plugins: [react({ jsxImportSource: command === "build" ? "@/lib" : "react" }), tailwindcss(), otherLicenses],
  resolve: {
    alias: {
      "@": fileURLToPath(new URL("src", import.meta.url)),
      "@sdk": fileURLToPath(new URL("../sdk/typescript/src", import.meta.url)),
    },
  },
  build: {
    outDir: "../daemon/static",
    emptyOutDir: true,
    cssCodeSplit: false,
    chunkSizeWarningLimit: 1000,
    assetsInlineLimit: 0,
    modulePreload: false,
    license: { fileName: "assets/licenses.txt" },
    rolldownOptions: {
      // Radix names each of its functions through this call, which would keep the unused ones in the bundle.
      treeshake: { manualPureFunctions: ["__name"] },
      output: {
        // The build is committed, and fixed names keep its diffs small.
        entryFileNames: "assets/dashboard.js",
        assetFileNames: "assets/[name][extname]",
        // With the hash, a page that was opened before an upgrade cannot load a part of the next version.
        chunkFileNames: "assets/[name]-[hash].js",
        codeSplitting: {
          groups: [
            { name: "core", tags: ["$initial"], priority: 2 },
            { name: "codemirror", test: /node_modules\/@(codemirror|lezer)\//, priority: 1 },
            { name: "xterm", test: /node_modules\/@xterm\/.*js$/, priority: 1 },
            { name: "qrcode", test: /node_modules\/qrcode\.react\//, priority: 1 },
          ],
        },
      },
    },
  },
  // The page's Content-Security-Policy allows a worker only under this name.
  worker: { rolldownOptions: { output: { entryFileNames: "assets/vault-worker.js" } } },
  test: { environment: "happy-dom", restoreMocks: true, testTimeout: 60_000 },
}));
