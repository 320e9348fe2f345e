import { expect, test } from "vitest";

import type { DeployLine, ProjectLine } from "@sdk/schema";
import { dockerIgnores, selectForContainers } from "@sdk/source/containers";
import { readManifest } from "@sdk/source/manifest";

import { describeFolder, withProjectLine } from "./compose";
import { NEW_RUN } from "./run";
import { type Files, folderOf } from "./source/fixtures";
import { openProject } from "./source/project";

async function selected(files: Files, manifest: string, withheld: string[] = []): Promise<string[]> {
  const selection = await selectForContainers(folderOf(files), [[], "."], [readManifest(manifest)], {}, withheld);
  return selection.files.map((file) => file.path).sort();
}

const empty = (...paths: string[]) => Object.fromEntries(paths.map((path) => [path, ""]));

test("a .dockerignore starts at the top of the context, and an exception reaches into an excluded folder", () => {
  const ignores = dockerIgnores("# note\r\n*.log\r\n./data/\r\n!data/seed.sql\r\ncache\r\n**/*.tmp\r\n", "f");
  const paths = ["a.log", "sub/a.log", "data/big", "data/seed.sql", "cache/x", "sub/deep/é.tmp", "# note"];
  expect(paths.filter((path) => ignores(path, false))).toEqual(["a.log", "data/big", "cache/x", "sub/deep/é.tmp"]);
  expect([ignores("data", true), ignores("cache", true)]).toEqual([undefined, "`cache` in f"]);
});

test("a build gets its context by Docker's rules and not by git's, without .git and .env", async () => {
  const files = {
    ...empty(
      "ops/Dockerfile",
      "ops/notes",
      "web/dist/app.js",
      "web/node_modules/x",
      "web/.env",
      "web/.git/HEAD",
      "top",
    ),
    ...{ ".gitignore": "dist", "web/.dockerignore": "node_modules\n.dockerignore" },
  };
  expect(await selected(files, "dockerfile: {path: ./ops/Dockerfile, context: web/}")).toEqual([
    "ops/Dockerfile",
    "web/.dockerignore",
    "web/dist/app.js",
  ]);
});

test("an image gets only the sources of `files`, and nothing that the plan withholds", async () => {
  const files = empty("conf/a", "conf/key", "prod.env", "other");
  expect(await selected(files, "image: redis")).toEqual([]);
  const manifest = "image: redis\nfiles: {./conf: /etc/x, prod.env: /.env}";
  expect(await selected(files, manifest, ["conf/key"])).toEqual(["conf/a", "prod.env"]);
});

test("a mounted folder follows the nearest .dockerignore, unless that covers all of it", async () => {
  const files = {
    ...empty("a.py", "venv/x", "dist/a.js", "dist/a.log", "web/a.log", "web/big/x"),
    ...{ ".dockerignore": "venv\ndist\n**/*.log\nweb\n.*", "web/.dockerignore": "big\n.*" },
  };
  expect(await selected(files, "image: x\nfiles: {.: /app}")).toEqual(["a.py"]);
  expect(await selected(files, "image: x\nfiles: {dist: /a, web: /b}")).toEqual(["dist/a.js", "web/a.log"]);
});

test("a project offers its Dockerfiles and compose files, but no override or ignore file", async () => {
  const names = ["Dockerfile", "Dockerfile.dockerignore", "api/Containerfile", "compose.yaml", "compose.override.yaml"];
  const root = folderOf(empty(...names, "docker-compose.prod.yml"));
  expect(await openProject({ label: "shop", kind: "folder", open: () => Promise.resolve(root) })).toMatchObject({
    dockerfiles: ["Dockerfile", "api/Containerfile"],
    composeFiles: ["compose.yaml", "docker-compose.prod.yml"],
  });
});

test("a plan gets the files that the compose file leads to, and only the kinds of the others", async () => {
  const root = folderOf({
    "compose.yaml": "include: [ops/more.yaml]",
    "ops/more.yaml": "secrets: {a: {file: keys/password.txt}}",
    ...{ "ops/keys/password.txt": "hunter2", ".env": "A=1", "main.c": "", "vendor/x": "" },
  });
  const { paths, binaries } = await describeFolder(root, "compose.yaml", "");
  expect(Object.keys(binaries).sort()).toEqual([".env", "compose.yaml", "ops/keys/password.txt", "ops/more.yaml"]);
  expect(atob(binaries["ops/keys/password.txt"] ?? "")).toBe("hunter2");
  expect(paths).toMatchObject({ "main.c": "file", vendor: "folder" });
});

test("a project's lines give each service its status, and label its output and the log of its failure", () => {
  const line: ProjectLine = {
    ...{ project: "shop", text: "pulling", service: "db", deploy: null, outcome: null },
    ...{ services: [], notes: [], warnings: [] },
  };
  const failed = { outcome: "failed", output: ["step 1"], log: ["boom"] } as DeployLine;
  const run = [line, { ...line, service: "web", text: "failed", deploy: failed }].reduce(withProjectLine, NEW_RUN);
  expect(Object.fromEntries(run.services ?? [])).toEqual({ db: "pulling", web: "failed" });
  expect([run.output, run.result]).toEqual([["web | step 1", "web | boom"], undefined]);
  const last = withProjectLine(run, { ...line, service: null, outcome: "failed", notes: ["ignored: restart"] });
  expect(last.result).toMatchObject({ outcome: "failed", warnings: ["ignored: restart"] });
});
