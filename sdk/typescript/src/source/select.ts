/**
 * Selection of the files that a deploy uploads, by the rules of daemon/apps/source/source_files.py.
 *
 * A browser sees neither the ignore files above the chosen folder nor the user's global one. So a .env file that no
 * rule ignores stays out too, unless the user asks for it.
 */

import { formatBytes, plural } from "../format.js";
import { parseConfig, repositoryAt } from "./git.js";
import {
  asSource,
  DEPLOY_IGNORE,
  enter,
  follow,
  type Ignores,
  ignoresOf,
  ignoringRule,
  includesByName,
  isTracked,
  ruleInAnyRepository,
  ruleInSource,
} from "./ignores.js";
import { matches, parseRules } from "./patterns.js";
import { skimText } from "./text.js";
import {
  DEPTH_MAX,
  type Entry,
  entryAt,
  fileAt,
  type FileEntry,
  fileOf,
  type Folder,
  type Link,
  readable,
  resolve,
  sourceError,
  treeOf,
  unreadable,
} from "./tree.js";

export const FILES_MAX = 20_000;
export const BYTES_MAX = 1024 * 1024 * 1024;
export const PACKED_BYTES_MAX = 256 * 1024 * 1024;
export const TOO_MUCH =
  "Add the files that the app does not need to .gitignore, or to .freecloudignore if git tracks them.";

const FOLDERS_MAX = 40_000;
const SIZES_AT_ONCE = 64;
const ALWAYS_IGNORED = parseRules(".venv/\n__pycache__/\n*.pyc\nnode_modules/\n.DS_Store", "");
const PLACEHOLDERS = [".gitignore", ".gitkeep", ".keep", "app.yaml"];
const KEY_FILE = /^(id_(rsa|dsa|ecdsa|ed25519)|.*\.(pem|key|p12|pfx|jks|keystore))$/is;
const VENV_MARK = "pyvenv.cfg";
const VENV_PARTS = [VENV_MARK, "bin", "include", "lib", "lib64", "Include", "Lib", "Scripts"];
const BUILT_IN = "always left out";
export const ENV_FILE = "may hold secrets";
export const IMPORTED = "imported as secrets";

export interface SelectedFile {
  /** Relative to the source folder. */
  path: string;
  size: number;
  entry: FileEntry;
}

export interface Selection {
  files: SelectedFile[];
  /** Folders to create even if they are empty. */
  folders?: string[];
  /** A folder's path ends in a slash, and its content is not listed. */
  leftOut: { path: string; reason: string }[];
  /** The .env files that no rule ignores, and that the user may therefore include. */
  envFiles: string[];
  bytes: number;
  warnings: string[];
  /** Submodules that the source contains, and that have no files. */
  emptySubmodules?: string[];
  /** Whether `source:` names an archive. It is the only file then, and is uploaded as it is. */
  isArchive: boolean;
}

export interface SelectOptions {
  includeEnvFiles?: boolean;
  /** Files whose content is stored as secrets. */
  without?: FileEntry[];
  signal?: AbortSignal;
  /** Gives the reason to leave a path out, in place of git's rules and the built-in ones. */
  rule?: (path: string, isFolder: boolean) => string | undefined;
  /** Paths that the manifest asks for, even if they are .env files. */
  named?: string[];
  /** Set for a tree on a disk, which shows every file. `top` is the folder whose ignore rules come first. */
  disk?: { top: string[] };
}

export function isEnvFile(name: string): boolean {
  const isTemplate = /(^|[._-])(example|sample|template|tmpl|tpl|dist)(\.env)?$/i.test(name);
  return /^(\.env(rc|[._-].*)?|.*\.env)$/is.test(name) && !isTemplate;
}

export async function isAlwaysLeftOut(entry: Entry): Promise<boolean> {
  if (ALWAYS_IGNORED.some((rule) => matches(rule, entry.name, entry.kind !== "file"))) return true;
  if (entry.kind !== "file" && entry.hasFile) return entry.hasFile(VENV_MARK);
  return entry.kind === "folder" && (await entry.list()).get(VENV_MARK)?.kind === "file";
}

/** List the files of `source`, a path relative to the folder `from`. Only ignore files are read. */
export async function select(root: Folder, from: string[], source: string, options: SelectOptions = {}) {
  const found = await resolve(root, from, source);
  if (found === "outside") {
    throw sourceError(`the source ${source} is outside the chosen folder`, {
      hint: "Choose a folder that contains both the manifest and the source, or change `source:`.",
    });
  }
  if (found === "missing") {
    throw sourceError(`the source ${source} does not exist`, { hint: "`source:` is relative to the manifest." });
  }
  if (found.entry.kind === "file") return selectArchive(found.entry);
  const walk = await walkSource(root, found.path, found.entry, options);
  if (walk.files.length === 0) {
    const hint = "Check `source:` in the manifest, and the rules in .gitignore.";
    throw sourceError("the source has no files to deploy", { hint });
  }
  const files = await withSizes(walk.files, options.signal);
  const bytes = files.reduce((sum, file) => sum + file.size, 0);
  if (bytes > BYTES_MAX) throw tooLarge(`the source has ${formatBytes(bytes)}, and the limit is 1 GiB`, files);
  const { leftOut, envFiles, emptySubmodules } = walk;
  const warnings = [...walk.warnings, ...(options.disk ? [] : await unlistedFiles(root, found.path))];
  return { files, leftOut, envFiles, bytes, warnings, emptySubmodules, isArchive: false } satisfies Selection;
}

export function tooLarge(title: string, files: SelectedFile[]) {
  const largest = files.toSorted((a, b) => b.size - a.size).slice(0, 3);
  const detail = `The largest files: ${largest.map((file) => `${file.path} (${formatBytes(file.size)})`).join(", ")}.`;
  return sourceError(title, { detail, hint: TOO_MUCH });
}

async function selectArchive(entry: FileEntry): Promise<Selection> {
  const size = await entry.size();
  if (size > PACKED_BYTES_MAX) throw sourceError(`${entry.name} has ${formatBytes(size)}, and the limit is 256 MiB`);
  const files = [{ path: entry.name, size, entry }];
  return { files, leftOut: [], envFiles: [], bytes: size, warnings: [], isArchive: true };
}

/** Walk the source. One that is ignored as a whole, such as a build folder, is packed anyway. */
async function walkSource(root: Folder, path: string[], folder: Folder, options: SelectOptions): Promise<Walk> {
  const top = options.disk?.top ?? [];
  const ignores = await ignoresOf((await entryAt(root, top)) as Folder, path.slice(top.length));
  const kept = new Walk(root, { path: "", real: path, folder, ignores, linkedFrom: [] }, options);
  if (options.rule || !ignores.ignoredBy) await kept.run();
  if (options.rule || kept.files.some((file) => !PLACEHOLDERS.includes(file.entry.name))) return kept;
  const all = new Walk(root, { ...kept.top, ignores: asSource(ignores) }, options);
  await all.run();
  const extra = all.files.length - kept.files.length;
  if (extra) all.warnings.push(`Git ignores the source folder; deploying ${plural(extra, "ignored file")} from it.`);
  // A rule such as `*.js` may be meant for the sources only, and would silently remove build output.
  const notable = all.leftOut.filter(({ path, reason }) => reason !== BUILT_IN && !isEnvFile(baseName(path)));
  const more = notable.length > 1 ? ` and ${notable.length - 1} more` : "";
  if (notable[0]) all.warnings.push(`Ignore rules leave ${notable[0].path}${more} out of the deploy.`);
  return all;
}

/**
 * Warn of files that git tracks and the browser did not list. Chromium skips symbolic links, and its folder chooser can
 * also skip a folder that a link points to.
 */
async function unlistedFiles(root: Folder, source: string[]): Promise<string[]> {
  const unlisted: string[] = [];
  for (const tracked of (await (await repositoryAt(root))?.tracked()) ?? []) {
    const path = readable(tracked);
    if (!isWithin(path.split("/"), source)) continue;
    const entry = (await entryAt(root, path.split("/"))) ?? (await entryAt(root, path.normalize("NFD").split("/")));
    if (!entry) unlisted.push(path);
  }
  if (unlisted.length === 0) return [];
  const more = unlisted.length > 1 ? ` and ${unlisted.length - 1} more` : "";
  return [
    `Git tracks ${unlisted[0]}${more}, which the browser did not list and the deploy will lack. ` +
      "Unless you deleted that, a symbolic link is the likely cause; choose a .tar.gz of the project instead.",
  ];
}

async function withSizes(files: Omit<SelectedFile, "size">[], signal?: AbortSignal): Promise<SelectedFile[]> {
  const sized: SelectedFile[] = [];
  for (let at = 0; at < files.length; at += SIZES_AT_ONCE) {
    signal?.throwIfAborted();
    const batch = files.slice(at, at + SIZES_AT_ONCE).map(async (file) => {
      const size = await file.entry.size().catch((error: unknown) => Promise.reject(unreadable(file.path, error)));
      return { ...file, size };
    });
    sized.push(...(await Promise.all(batch)));
  }
  return sized;
}

function baseName(path: string): string {
  return path.slice(path.lastIndexOf("/") + 1);
}

function isWithin(path: string[], folder: string[]): boolean {
  return folder.every((part, index) => path[index] === part);
}

interface Place {
  /** Below the source folder: empty, or ending in a slash. */
  path: string;
  /** Within the project, without links. */
  real: string[];
  folder: Folder;
  ignores: Ignores;
  /** The real folders of the links that lead here. */
  linkedFrom: string[][];
}

/** One pass over a source folder. It never lists a folder that is left out by its name. */
class Walk {
  readonly files: Omit<SelectedFile, "size">[] = [];
  readonly leftOut: Selection["leftOut"] = [];
  readonly envFiles: string[] = [];
  readonly warnings: string[] = [];
  readonly emptySubmodules: string[] = [];
  private readonly despiteRules: string[] = [];

  constructor(
    private readonly root: Folder,
    readonly top: Place,
    private readonly options: SelectOptions,
  ) {}

  async run(): Promise<void> {
    const pending = [this.top];
    for (let count = 0, place = pending.pop(); place; place = pending.pop(), count += 1) {
      this.options.signal?.throwIfAborted();
      if (count > FOLDERS_MAX)
        throw sourceError(`the source has over ${plural(FOLDERS_MAX, "folder")}`, { hint: TOO_MUCH });
      if (place.path.split("/").length > DEPTH_MAX) {
        const hint = "If a symbolic link leads back to its own folder, remove it or add it to .gitignore.";
        throw sourceError(`${place.path} is more than ${DEPTH_MAX} levels deep`, { hint });
      }
      for (const below of (await this.visit(place)).reverse()) pending.push(below);
    }
    const [first, ...others] = this.despiteRules;
    if (!first) return;
    const more = others.length > 0 ? ` and ${others.length} more` : "";
    const cure = `To leave such files out, list them in ${DEPLOY_IGNORE}.`;
    this.warnings.push(`Deploying ${first}${more}, which git tracks although .gitignore lists it. ${cure}`);
  }

  /** Take the files of one folder, and return its subfolders. */
  private async visit(place: Place): Promise<Place[]> {
    const entries = await place.folder.list();
    const isVenv = !this.options.rule && place === this.top && entries.has(VENV_MARK);
    const folders: Place[] = [];
    for (const entry of [...entries.values()].sort((a, b) => (a.name < b.name ? -1 : 1))) {
      const path = place.path + entry.name;
      const isVenvPart = isVenv && VENV_PARTS.includes(entry.name);
      const reason = isVenvPart ? "part of a virtual environment" : await this.reason(path, entry, place.ignores);
      if (!this.options.rule && entry.kind === "file") this.noteTracked(path, entry.name, place.ignores, !reason);
      if (reason) this.leftOut.push({ path: entry.kind === "folder" ? `${path}/` : path, reason });
      else if (entry.kind === "file") this.take(path, entry);
      else if (entry.kind === "link") folders.push(...(await this.follow(place, entry)));
      else {
        const ignores = await enter(place.ignores, entry);
        folders.push({ ...place, path: `${path}/`, real: [...place.real, entry.name], folder: entry, ignores });
      }
    }
    await this.findEmptySubmodules(place);
    return folders;
  }

  /** Prepare the warning about a file that git tracks and ignores. */
  private noteTracked(path: string, name: string, ignores: Ignores, isTaken: boolean): void {
    if (!isTracked(ignores, name) || !ignoringRule(ignores, name, false)) return;
    if (isTaken) this.despiteRules.push(path);
    else if (KEY_FILE.test(name) && !ruleInSource(ignores, name, false, DEPLOY_IGNORE)) {
      const cure = `If the app needs it, add the line !${name} to .gitignore.`;
      this.warnings.push(`${path} is left out of the deploy, because it may be a private key. ${cure}`);
    }
  }

  /** Read the folder's .gitmodules, and for the source folder also those above it. A browser may list no empty folder. */
  private async findEmptySubmodules(place: Place): Promise<void> {
    const lowest = place === this.top ? 0 : place.real.length;
    for (let depth = place.real.length; depth >= lowest; depth -= 1) {
      const top = place.real.slice(0, depth);
      const folder = depth === place.real.length ? place.folder : await entryAt(this.root, top);
      const file = folder?.kind === "folder" ? await fileAt(folder, [".gitmodules"]) : undefined;
      for (const [key, value] of file ? parseConfig(await skimText(file), ".gitmodules") : []) {
        const real = [...top, ...value.split("/").filter(Boolean)];
        if (!key.endsWith(".path") || !isWithin(real, place.real)) continue;
        const entry = await entryAt(this.root, real);
        const isEmpty = entry?.kind === "folder" ? (await entry.list()).size === 0 : await this.isUnlisted(real, entry);
        const path = place.path + real.slice(place.real.length).join("/");
        if (isEmpty && (await this.isWanted(path, real))) this.emptySubmodules.push(path);
      }
    }
  }

  /** Tell a folder that the browser has skipped from one that only an outdated .gitmodules names. */
  private async isUnlisted(real: string[], entry: Entry | undefined): Promise<boolean> {
    if (entry || this.options.disk) return false;
    const tracked = await (await repositoryAt(this.root))?.tracked();
    return !tracked?.length || tracked.some((path) => readable(path) === real.join("/"));
  }

  private async isWanted(path: string, real: string[]): Promise<boolean> {
    const { rule } = this.options;
    if (!rule) return (await this.rulesAt(real)) !== undefined;
    const parts = path.split("/");
    return parts.every((_, index) => !rule(parts.slice(0, index + 1).join("/"), true));
  }

  private async reason(path: string, entry: Entry, ignores: Ignores): Promise<string | undefined> {
    const { rule } = this.options;
    if (!rule || entry.name.toLowerCase() === ".git") return reasonToLeaveOut(entry, ignores);
    return rule(path, entry.kind === "folder");
  }

  private take(path: string, entry: FileEntry): void {
    if (this.options.without?.includes(entry)) return void this.leftOut.push({ path, reason: IMPORTED });
    if ((isEnvFile(baseName(path)) || isEnvFile(entry.name)) && !this.options.named?.includes(path)) {
      this.envFiles.push(path);
      if (!this.options.includeEnvFiles) return void this.leftOut.push({ path, reason: ENV_FILE });
      this.warnings.push(`${path} is included in the deploy and may contain secrets.`);
    }
    if (path.includes("\\")) throw sourceError(`cannot deploy ${path}`, { detail: "Its name contains a backslash." });
    if (this.files.push({ path, entry }) > FILES_MAX) {
      throw sourceError(`the source has more than ${plural(FILES_MAX, "file")}`, { hint: TOO_MUCH });
    }
  }

  /** Take a copy of a link's target, unless that is ignored. */
  private async follow(place: Place, link: Link): Promise<Place[]> {
    const path = place.path + link.name;
    const linkedFrom = [...place.linkedFrom, place.real];
    const missing = await link.missingTarget?.();
    if (missing && (await this.wouldBeIgnored(missing.path, missing.isInside))) return this.skip(path, missing.path);
    const target = await resolve(this.root, place.real, link.name);
    if (typeof target === "string" || linkedFrom.some((from) => isWithin(from, target.path))) {
      const problems = { outside: "is outside the archive", missing: "does not exist" };
      const problem = typeof target === "string" ? problems[target] : "leads back to the link";
      throw sourceError(`cannot deploy ${path}`, {
        detail: `It is a symbolic link to ${await link.target()}, which ${problem}.`,
        hint: "Replace the link with a copy, or add it to .gitignore.",
      });
    }
    const atTarget = await this.rulesAt(target.path);
    if (!atTarget) return this.skip(path, target.path);
    if (target.entry.kind === "file") {
      this.take(path, target.entry);
      return [];
    }
    const ignores = await follow(place.ignores, link.name, atTarget, target.entry);
    return [{ path: `${path}/`, real: target.path, folder: target.entry, ignores, linkedFrom }];
  }

  private skip(path: string, target: string[]): Place[] {
    this.warnings.push(`${path} is left out of the deploy, because it links to an ignored file.`);
    this.leftOut.push({ path, reason: `links to ${target.join("/")}` });
    return [];
  }

  /** Return the rules at a real path, or undefined if it is ignored. `absent` stands in for a part that is missing. */
  private async rulesAt(path: string[], absent = emptyFolder): Promise<Ignores | undefined> {
    const isInSource = isWithin(path, this.top.real);
    let folder = isInSource ? this.top.folder : this.root;
    let ignores = isInSource ? this.top.ignores : { ...(await ignoresOf(this.root, [])), own: [] };
    for (const name of path.slice(isInSource ? this.top.real.length : 0)) {
      const entry = (await folder.list()).get(name) ?? absent(name);
      if (await reasonToLeaveOut(entry, ignores)) return undefined;
      folder = entry.kind === "folder" ? entry : treeOf(name, []);
      if (entry.kind === "folder") ignores = await enter(ignores, entry);
    }
    return ignores;
  }

  /** Return whether a broken link points into an ignored place, as in a clone that has no .venv yet. */
  private async wouldBeIgnored(path: string[], isInside: boolean): Promise<boolean> {
    if (!isInside) return path.some((name) => ALWAYS_IGNORED.some((rule) => matches(rule, name, true)));
    const lastAsFile = (name: string) =>
      name === path.at(-1) ? fileOf(name, () => Promise.resolve(new Blob())) : emptyFolder(name);
    return !(await this.rulesAt(path)) || !(await this.rulesAt(path, lastAsFile));
  }
}

function emptyFolder(name: string): Entry {
  return treeOf(name, []);
}

async function reasonToLeaveOut(entry: Entry, ignores: Ignores): Promise<string | undefined> {
  const { name } = entry;
  const isFolder = entry.kind === "folder";
  if (name.toLowerCase() === ".git") return BUILT_IN;
  const listed = ruleInSource(ignores, name, isFolder, DEPLOY_IGNORE);
  if (listed) return listed.origin;
  if (await isAlwaysLeftOut(entry)) return includesByName(ignores, name, isFolder) ? undefined : BUILT_IN;
  if (!isFolder && isEnvFile(name)) return ruleInAnyRepository(ignores, name)?.origin;
  const mayBeKey = !isFolder && KEY_FILE.test(name);
  if (isTracked(ignores, name) && !mayBeKey && entry.kind !== "link") return undefined;
  return ignoringRule(ignores, name, isFolder)?.origin;
}
