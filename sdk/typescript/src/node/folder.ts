/** The deploy of a local folder: its manifest, or else the detected one, and its files. */

import { existsSync, readdirSync, realpathSync, statSync } from "node:fs";
import { basename, dirname, join, resolve } from "node:path";

import {
  checkedClaim,
  checkManifest,
  checkSameProject,
  type DeployOptions,
  detectorOf,
  planOf,
  release,
  wasDetectedIn,
} from "../deploy.js";
import { FreecloudError, localProblem } from "../errors.js";
import { ConflictError, RefusedError, usage } from "../errorTree.js";
import type { Mesh } from "../mesh.js";
import type { DeployLine, Detection } from "../schema.js";
import { isContainer, NO_FILES } from "../source/containers.js";
import {
  chooses,
  DATABASE_URL,
  detect,
  type Detector,
  type DetectRequest,
  hasOwnDatabase,
  nameFrom,
} from "../source/detect.js";
import { isOff, type Manifest, readManifest, withEdits } from "../source/manifest.js";
import { COMPOSE_NAMES, MANIFEST_NAMES } from "../source/names.js";
import { pack } from "../source/pack.js";
import { select, type Selection } from "../source/select.js";
import { readText } from "../source/text.js";
import { selectContext } from "./context.js";
import { fileAtPath, openSource } from "./disk.js";
import { folderIds, identityOf } from "./identity.js";
import { isFile } from "./repository.js";

const RENDER_FILES = ["render.yaml", "render.yml"];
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
  const checked = await checkManifest(mesh, { manifest: found.text }, signal);
  const name = options.name ?? checked.name;
  const text = name === checked.name ? found.text : withEdits(found.text, { name });
  const manifest = readManifest(text);
  if (!manifest) throw usage(`cannot read ${path} as a YAML mapping`);
  const identity = await identityOf(folder, resolve(folder, checked.source));
  const fields = await checkedClaim(mesh, checked, text, identity, options);
  await checkDatabaseKept(node, name, manifest);
  const selection = await selectForRelease(mesh, text, resolve(folder, checked.source), folder, signal);
  const archive = selection === NO_FILES ? undefined : await pack(selection, () => {}, signal);
  const warnings = [...found.warnings, ...selection.warnings];
  return release(mesh, { name, manifest: text, archive, fields, warnings }, options);
}

export function selectFiles(source: string, project: string, signal?: AbortSignal): Promise<Selection> {
  const { root, path, options } = openSource(source, project);
  return select(root, path, ".", { ...options, signal });
}

/** Select the files of a release. The node applies the app's stored settings, and parses its Dockerfile. */
async function selectForRelease(mesh: Mesh, manifest: string, source: string, project: string, signal: AbortSignal) {
  const { container } = await planOf(mesh, { manifest }, signal);
  if (!container && isContainer(readManifest(manifest))) {
    const hint = "upgrade the node, or use `freecloud deploy`";
    throw new RefusedError(localProblem("upgrade-needed", "this node cannot list a container's files", { hint }));
  }
  if (container && !container.dockerfile && container.files.length === 0) return NO_FILES;
  if (!container || isFile(source)) return selectFiles(source, project, signal);
  return selectContext(source, project, container, async (dockerfile_text) => {
    return (await planOf(mesh, { manifest, dockerfile_text }, signal)).container?.sources ?? [];
  });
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
  // These count even if git ignores them.
  const files = [...DOCKERFILES, ...COMPOSE_NAMES, dockerfile ?? []]
    .flat()
    .filter((each) => isFile(join(folder, each)));
  const wanted = { folder: basename(folder), files, name, process, dockerfile };
  const selection = await selectForDetection(node, folder, wanted, signal);
  let found = await detect(node, wanted, selection, secrets);
  const variables = [...Object.keys(secrets), ...(await variablesOf(node, found.name))];
  if (variables.length > 0) found = await detect(node, { ...wanted, secrets: variables }, selection, secrets);
  const ids = await folderIds(realpathSync(folder));
  if (!name) await checkSameProject(node, found.name, ids);
  await checkMainApp(node, found, ids, options);
  return { text: `${found.manifest}# detected in project ${ids[0]}\n`, warnings: found.warnings };
}

/** List the files to detect from. A folder that can only be a container need not be valid as a process app. */
async function selectForDetection(node: Detector, folder: string, wanted: DetectRequest, signal?: AbortSignal) {
  if (wanted.dockerfile && !RENDER_FILES.some((name) => isFile(join(folder, name)))) return NO_FILES;
  try {
    return await selectFiles(folder, folder, signal);
  } catch (error) {
    if (!(error instanceof FreecloudError) || wanted.files.length === 0) throw error;
    const listing = readdirSync(folder).join("\0");
    const found = await node.detect({ ...wanted, folder: nameFrom(wanted.folder) || "app", listing });
    if (!chooses(found, "dockerfile")) throw error;
    return NO_FILES;
  }
}

/** Refuse to share the database of an app that has only the folder's name in common with this project. */
async function checkMainApp(node: Detector, found: Detection, ids: string[], options: DeployOptions): Promise<void> {
  const shares = found.choices.some(({ key, value }) => key === "database" && value === found.main_app);
  const main = shares && found.main_app && (await node.findApp(found.main_app));
  const name = `${found.main_app}-${options.process}`.replaceAll("_", "-");
  if (!main || options.name === name || wasDetectedIn(main, ids)) return;
  const more = {
    detail: "it was not deployed from this project",
    hint: `to share it anyway, pass { name: "${name}" }`,
  };
  throw new ConflictError(localProblem("conflict", `cannot share the database of ${main.name}`, more));
}

/** Return the names of an app's own secrets and stored variables, which detection must not ask for. */
async function variablesOf(node: Detector, name: string): Promise<string[]> {
  const own = (await node.secrets(name)).app_secrets.map((each) => each.name);
  const stored = (await node.findApp(name))?.settings.filter((each) => each.origin === "stored") ?? [];
  return [...own, ...stored.flatMap(({ key }) => /^env\.(.+)/.exec(key)?.[1] ?? [])];
}

async function checkDatabaseKept(node: Detector, name: string, manifest: Manifest): Promise<void> {
  const asksForDatabase = !isOff(manifest.value("database")) || manifest.keys("database").length > 0;
  if (!asksForDatabase || !(await hasOwnDatabase(node, name, {}))) return;
  const title = `\`database:\` would move ${name} to another database, without its data`;
  const hint = "remove `database:` from the manifest, or remove that secret";
  throw new ConflictError(localProblem("conflict", title, { detail: `it has its own secret ${DATABASE_URL}`, hint }));
}
