// @vitest-environment node
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { describe, expect, onTestFinished, test, vi } from "vitest";

import { projectIdOf } from "@sdk/source/git";
import { matches, parseRules } from "@sdk/source/patterns";
import { FILES_MAX, select, type SelectOptions } from "@sdk/source/select";
import { decodeText } from "@sdk/source/text";
import { entryAt, fileAt, type FileEntry, type Folder } from "@sdk/source/tree";

import { choiceOf, type Files, folderOf, utf16 } from "./fixtures";
import { openProject } from "./project";

async function paths(files: Files, source = ".", options?: SelectOptions) {
  return (await select(folderOf(files), [], source, options)).files.map((file) => file.path).sort();
}

test.each([
  ["*.log", "a/b.log", true],
  ["/a.txt", "sub/a.txt", false],
  ["a/*.c", "a/b/c.c", false],
  ["a/**/c", "a/c", true],
  ["a/**", "a/b/c", true],
  ["a**c", "a/c", false],
  ["build/", "build", false],
  ["[!a-c]x", "dx", true],
  ["[[:digit:]]x", "7x", true],
  ["[a", "[a", false],
  ["a\\ ", "a ", true],
  ["a  ", "a", true],
  ["a+(b)", "a+(b)", true],
])("the rule %s and the file %s", (line, path, expected) => {
  expect(parseRules(line, "").map((rule) => matches(rule, path, false))).toEqual([expected]);
});

describe("select", () => {
  test("lets a nested .gitignore override the one above it", async () => {
    const files = { ".gitignore": "build/\r\n*.log", "a/.gitignore": utf16("!build/"), "a/build/x": "", "build/x": "" };
    expect(await paths({ ...files, "a/build/y.log": "" })).toEqual([".gitignore", "a/.gitignore", "a/build/x"]);
  });

  test("does not list node_modules, and opens no file that stays out", async () => {
    const root = folderOf({ "a.js": "", "node_modules/x/y.js": "", ".env": "" });
    const list = vi.spyOn((await entryAt(root, ["node_modules"])) as Folder, "list");
    const size = vi.spyOn((await fileAt(root, [".env"])) as FileEntry, "size");
    expect((await select(root, [], ".")).leftOut.map((item) => item.path)).toEqual([".env", "node_modules/"]);
    expect([list.mock.calls, size.mock.calls]).toEqual([[], []]);
  });

  test("includes a .env file only on request, and never an ignored or imported one", async () => {
    const root = folderOf({ ".gitignore": ".env", ".env": "", ".env.example": "", ".env.production": "", "x.env": "" });
    const chosen = async (options: SelectOptions) =>
      (await select(root, [], ".", options)).files.map((file) => file.path);
    const without = [(await fileAt(root, ["x.env"])) as FileEntry];
    expect(await chosen({})).toEqual([".env.example", ".gitignore"]);
    expect(await chosen({ includeEnvFiles: true, without })).toEqual([".env.example", ".env.production", ".gitignore"]);
  });

  test("packs an ignored build folder, and says what the other rules remove from it", async () => {
    const root = folderOf({ ".gitignore": "dist/\n*.map", "dist/a.js": "", "dist/a.map": "" });
    const { files, warnings } = await select(root, [], "dist");
    expect(files.map((file) => file.path)).toEqual(["a.js"]);
    expect(warnings).toEqual([expect.stringContaining("1 ignored file"), expect.stringContaining("a.map")]);
  });

  test("resolves the source from the manifest's folder, and takes an archive as it is", async () => {
    const root = folderOf({ "deploy/app.yaml": "", "src/a": "", "site.zip": "PK" });
    expect((await select(root, ["deploy"], "../src/")).files.map((file) => file.path)).toEqual(["a"]);
    expect(await select(root, [], "site.zip")).toMatchObject({ isArchive: true, bytes: 2 });
  });

  test("copies the target of a link, unless it is ignored", async () => {
    const links = { copy: { link: "lib" }, key: { link: ".git/config" }, env: { link: ".env" } };
    expect(await paths({ "lib/a": "", ".git/config": "", ".env": "", ...links })).toEqual(["copy/a", "lib/a"]);
  });

  test.each<[Files, string, string]>([
    [{ a: "" }, "../other", "outside the chosen folder"],
    [{ a: "" }, "/srv/app", "outside the chosen folder"],
    [{ a: "" }, "src", "does not exist"],
    [{ ".env": "" }, ".", "no files to deploy"],
    [{ a: { link: "../x" } }, ".", "cannot deploy a"],
    [{ a: { link: "b" }, b: { link: "a" } }, ".", "cannot deploy a"],
    [{ "d/up": { link: ".." } }, ".", "cannot deploy d/up"],
  ])("refuses %j with the source %s", async (files, source, message) => {
    await expect(paths(files, source)).rejects.toThrow(message);
  });

  test("refuses too many files and too many bytes without reading any", async () => {
    const many = Object.fromEntries(Array.from({ length: FILES_MAX + 1 }, (_, number) => [`f${number}`, ""]));
    await expect(paths(many)).rejects.toThrow("more than 20,000 files");
    const root = folderOf({ "film.mp4": "" });
    const film = Object.assign((await fileAt(root, ["film.mp4"])) as FileEntry, {
      size: () => Promise.resolve(2 ** 31),
    });
    const read = vi.spyOn(film, "read");
    await expect(select(root, [], ".")).rejects.toThrow("the source has 2 GiB, and the limit is 1 GiB");
    expect(read).not.toHaveBeenCalled();
  });
});

test.each([2, 3, 4])(
  "a git index of version %d shows tracked files, and those that the browser skipped",
  async (version) => {
    const folder = mkdtempSync(join(tmpdir(), "index-"));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    const script = `git init -q && mkdir lib && touch lib/é.log lib/éé && git add -N lib/éé && git add lib/é.log`;
    execFileSync("sh", ["-c", `${script} && git update-index --index-version ${version}`], { cwd: folder });
    const git = { ".git/HEAD": "ref", ".git/index": new Uint8Array(readFileSync(join(folder, ".git/index"))) };
    const root = folderOf({ ...git, ".git/info/exclude": "*.log", "lib/é.log": "", "lib/other.log": "" });
    const { files, warnings } = await select(root, [], ".");
    expect(files.map((file) => file.path)).toEqual(["lib/é.log"]);
    expect(warnings).toEqual([expect.stringContaining("Git tracks lib/éé, which the browser did not list")]);
  },
);

test("clones of a repository have one project id", async () => {
  const idAt = (url: string) =>
    projectIdOf(folderOf({ ".git/HEAD": "ref", ".git/config": `[remote "origin"]\r\n\turl = ${url}\r\n` }));
  const id = await idAt("git@example.com:Team/shop.git");
  expect(id).toMatch(/^[0-9a-f]{16}$/);
  expect(await idAt("https://me:token@example.com/team/shop")).toBe(id);
  expect(await idAt("https://example.com/team/blog")).not.toBe(id);
});

test("a project offers its manifests and .env files, the nearest first", async () => {
  const manifest = "name: a\ncommand: b";
  const files = { "api/app.yaml": manifest, "worker.yaml": manifest, "compose.yaml": "name: a", "api/.env": "" };
  const project = await openProject(choiceOf({ ...files, ".env": "", "node_modules/app.yaml": manifest }));
  expect([...project.manifests.keys()]).toEqual(["worker.yaml", "api/app.yaml"]);
  expect([...project.envFiles.keys()]).toEqual([".env", "api/.env"]);
});

test("text is decoded as editors save it, and a wrong encoding is named", () => {
  for (const bytes of [utf16("é\r\n"), new Uint8Array(Buffer.from(utf16("é\r")).swap16()), Buffer.from("\ufeffé\n")]) {
    expect(decodeText(bytes, "f")).toBe("é\n");
  }
  const problem = { detail: "Line 2 is not valid UTF-8." };
  expect(() => decodeText(Buffer.from("a\né", "latin1"), "f")).toThrow(
    expect.objectContaining({ problem: expect.objectContaining(problem) as unknown }) as Error,
  );
  expect(() => decodeText(utf16("a").subarray(2), "f")).toThrow("cannot read f");
});
