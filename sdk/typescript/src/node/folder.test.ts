import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, onTestFinished, test } from "vitest";

import { readManifest } from "../source/manifest.js";
import { selectFiles } from "./folder.js";

test("a build context follows .dockerignore, and git's rules only for .env files", async () => {
  const folder = mkdtempSync(join(tmpdir(), "sdk-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const files = { Dockerfile: "", ".dockerignore": "notes", ".gitignore": ".env\nbuilt", ".env": "", built: "" };
  for (const [name, content] of Object.entries({ ...files, notes: "" })) writeFileSync(join(folder, name), content);
  const selected = async (text: string) => (await selectFiles(folder, folder, readManifest(text))).files;
  const paths = (await selected("dockerfile: true")).map((file) => file.path);
  expect(paths).toEqual([".dockerignore", ".gitignore", "Dockerfile", "built"]);
  expect(await selected("image: shop")).toEqual([]);
});
