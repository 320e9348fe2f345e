/** The deploy of a local folder: its manifest, or else the detected one, and its files. */

import { createHash } from "node:crypto";
import { existsSync, realpathSync, statSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";

import { checkSameProject, type DeployOptions, detectorOf, release } from "../deploy.js";
import { localProblem } from "../errors.js";
import { ConflictError, usage } from "../errorTree.js";
import type { Mesh } from "../mesh.js";
import type { CheckedManifest, DeployLine } from "../schema.js";
import { isContainer, NO_FILES, selectForContainers } from "../source/containers.js";
import { DATABASE_URL, detect, type Detector, hasOwnDatabase } from "../source/detect.js";
import { idOf, projectIdOf } from "../source/git.js";
import { isOff, type Manifest, readManifest, withEdits } from "../source/manifest.js";
import { COMPOSE_NAMES, MANIFEST_NAMES } from "../source/names.js";
import { pack } from "../source/pack.js";
import { select, type Selection } from "../source/select.js";
import { readText } from "../source/text.js";
import { treeOf } from "../source/tree.js";
import { fileAtPath, openSource, partsOf } from "./disk.js";
import { gitPathsAround, isFile, repositoryOf } from "./repository.js";

const DOCKERFILES = ["Dockerfile", "Containerfile", "dockerfile"];

export async function deployFolder(mesh: Mesh, given: string, options: DeployOptions): Promise<DeployLine> {
  const { signal = new AbortController().signal } = options;
  const node = detectorOf(mesh, options);
  const { folder, path } = locate(resolve(given));
  if (path && (options.process || options.dockerfile)) {
    throw usage(`the options process and dockerfile cannot be used with ${path}`);
  }
  const found = path
    ? { text: await readText(fileAtPath(realpathSync(path)), path), warnings: [] }
    : await detectedManifest(node, folder, options);
  const body = { manifest: found.text };
  const checked = await mesh.json<CheckedManifest>("POST", "/v1/apps/check", { body, isRead: true, signal });
  const name = options.name ?? checked.name;
  const text = name === checked.name ? found.text : withEdits(found.text, { name });
  const manifest = readManifest(text);
  if (!manifest) throw usage(`cannot read ${path} as a YAML mapping`);
  await checkDatabaseKept(node, name, manifest);
  const selection = await selectFiles(resolve(folder, checked.source), folder, manifest, signal);
  const archive = selection.files.length ? await pack(selection, () => {}, signal) : undefined;
  const warnings = [...found.warnings, ...selection.warnings];
  return release(mesh, { name, manifest: text, archive, warnings }, options);
}

export function selectFiles(
  source: string,
  project: string,
  manifest?: Manifest,
  signal?: AbortSignal,
): Promise<Selection> {
  const { root, path, options } = openSource(source, project);
  if (isContainer(manifest)) return selectForContainers(root, [path, "."], [manifest], { ...options, signal });
  return select(root, path, ".", { ...options, signal });
}

/** Return the project's folder and its manifest, if it has one. */
function locate(given: string): { folder: string; path?: string } {
  if (!existsSync(given)) throw usage(`cannot deploy ${given}`, { detail: "it does not exist" });
  if (!statSync(given).isDirectory()) {
    if (/\.ya?ml$/.test(given)) return { folder: dirname(given), path: given };
    throw usage(`cannot deploy ${given}`, { detail: "it is neither a folder nor a manifest" });
  }
  const [path, other] = MANIFEST_NAMES.map((name) => join(given, name)).filter(existsSync);
  if (other) throw usage(`both ${path} and ${other} exist`, { hint: "remove one, or pass the path of one" });
  return { folder: given, path };
}

async function detectedManifest(node: Detector, folder: string, options: DeployOptions) {
  const { name, process, dockerfile, secrets = {}, signal } = options;
  const selection = dockerfile ? NO_FILES : await selectFiles(folder, folder, undefined, signal);
  // These count even if git ignores them.
  const files = [...DOCKERFILES, ...COMPOSE_NAMES, dockerfile ?? []]
    .flat()
    .filter((each) => isFile(join(folder, each)));
  const names = Object.keys(secrets);
  // An older node refuses the field `secrets`.
  const wanted = {
    folder: basename(folder),
    files,
    name,
    process,
    dockerfile,
    ...(names.length > 0 && { secrets: names }),
  };
  const found = await detect(node, wanted, selection, secrets);
  const ids = await projectIds(realpathSync(folder));
  if (!name) await checkSameProject(node, found.name, ids);
  return { text: `${found.manifest}# detected in project ${ids[0]}\n`, warnings: found.warnings };
}

/** Return the ids that cli/project/identity.py gives this project, starting with the one for a new release. */
async function projectIds(folder: string): Promise<string[]> {
  const paths = gitPathsAround(folder);
  const top = paths && { ...treeOf("", []), repository: () => Promise.resolve(repositoryOf(paths.top, paths)) };
  const ofOrigin = top && (await projectIdOf(top, partsOf(folder, paths.top).join("/") || "."));
  return [ofOrigin ?? [], idOf(createHash("sha256").update(folder).digest())].flat();
}

async function checkDatabaseKept(node: Detector, name: string, manifest: Manifest): Promise<void> {
  const asksForDatabase = !isOff(manifest.value("database")) || manifest.keys("database").length > 0;
  if (!asksForDatabase || !(await hasOwnDatabase(node, name, {}))) return;
  const title = `\`database:\` would move ${name} to another database, without its data`;
  const hint = "remove `database:` from the manifest, or remove that secret";
  throw new ConflictError(localProblem("conflict", title, { detail: `it has its own secret ${DATABASE_URL}`, hint }));
}
