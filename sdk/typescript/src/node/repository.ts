/**
 * Reading of a repository's location, settings and index from the disk, as daemon/apps/source/git/repository.py does.
 *
 * Git is never run. It may not be installed, and a repository's settings can make it start other programs.
 * Source: gitrepository-layout(5), git-config(1), gitformat-index(5).
 */

import { existsSync, readFileSync, realpathSync, statSync } from "node:fs";
import { homedir } from "node:os";
import { delimiter, dirname, isAbsolute, join, resolve } from "node:path";

import { reasonOf } from "../errorTree.js";
import { isTrue, parseConfig, parseIndex, type Repository } from "../source/git.js";
import { parseRules } from "../source/patterns.js";
import { binary, type Bytes, fileOf, type FileEntry, sourceError } from "../source/tree.js";

const INCLUDE_DEPTH_MAX = 10;

export interface GitPaths {
  top: string;
  gitDir: string;
  /** Differs from `gitDir` in a linked work tree. */
  commonDir: string;
}

type Settings = [key: string, value: string][];

/** Return whether a regular file is visible at this path. */
export function isFile(path: string): boolean {
  return existsSync(path) && statSync(path).isFile();
}

/** Read one of git's optional files. A missing one is empty, and an unreadable one is an error. */
function read(path: string): Bytes {
  try {
    return new Uint8Array(isFile(path) ? readFileSync(path) : []);
  } catch (error) {
    const hint = "Make it readable; it decides which files are left out of the deploy.";
    throw sourceError(`cannot read ${path}`, { detail: reasonOf(error), hint });
  }
}

function textOf(path: string): string {
  return new TextDecoder().decode(read(path)).replace(/[\r\n]+$/, "");
}

export function realOrSame(path: string): string {
  return existsSync(path) ? realpathSync(path) : resolve(path);
}

export function expanded(path: string): string {
  return path.startsWith("~/") ? join(process.env.HOME || homedir(), path.slice(2)) : path;
}

export function gitPathsAt(top: string): GitPaths | undefined {
  const { GIT_DIR, GIT_WORK_TREE } = process.env;
  let gitDir = join(top, ".git");
  const link = textOf(gitDir);
  if (GIT_DIR && GIT_WORK_TREE && realOrSame(GIT_WORK_TREE) === top) gitDir = realOrSame(GIT_DIR);
  else if (link.startsWith("gitdir: ")) gitDir = realOrSame(resolve(top, link.slice("gitdir: ".length)));
  else if (!textOf(join(gitDir, "HEAD"))) return undefined;
  return { top, gitDir, commonDir: resolve(gitDir, textOf(join(gitDir, "commondir"))) };
}

export function gitPathsAround(folder: string): GitPaths | undefined {
  return gitPathsAt(folder) ?? (dirname(folder) === folder ? undefined : gitPathsAround(dirname(folder)));
}

/** Read the settings in force at the top of a work tree, or only the user's if there is no repository. */
export function repositoryOf(top: string, paths: GitPaths | undefined): Repository {
  const first = allSettings(paths, []);
  const urls = first.filter(([key]) => /^remote\..*\.url$/.test(key)).map(([, url]) => url);
  const settings = new Map(urls.length ? allSettings(paths, urls) : first);
  const named = settings.get("core.excludesfile");
  const hashBytes = settings.get("extensions.objectformat") === "sha256" ? 32 : 20;
  return {
    origin: (paths && settings.get("remote.origin.url")) ?? "",
    ignoreCase: isTrue(settings.get("core.ignorecase")),
    precompose: isTrue(settings.get("core.precomposeunicode")),
    userExclude: entryOf(named === undefined ? join(userFolder(), "ignore") : resolve(top, expanded(named))),
    exclude: paths && entryOf(join(paths.commonDir, "info", "exclude")),
    tracked: () => Promise.resolve(paths ? trackedPaths(paths.gitDir, hashBytes) : []),
  };
}

function entryOf(path: string): FileEntry {
  return fileOf(path, () => Promise.resolve(new Blob([read(path)])));
}

function userFolder(): string {
  return join(expanded(process.env.XDG_CONFIG_HOME || "~/.config"), "git");
}

/** List every setting, lowest precedence first. */
function allSettings(paths: GitPaths | undefined, urls: string[]): Settings {
  const { env } = process;
  const settingsIn = (file: string) => fileSettings(file, paths, urls, 0);
  const local = paths ? settingsIn(join(paths.commonDir, "config")) : [];
  const hasOwn = paths && isTrue(new Map(local).get("extensions.worktreeconfig"));
  const count = Math.min(Number(env.GIT_CONFIG_COUNT) || 0, Object.keys(env).length);
  const given: Settings = Array.from({ length: count }, (_, number) => [
    env[`GIT_CONFIG_KEY_${number}`]?.toLowerCase() ?? "",
    env[`GIT_CONFIG_VALUE_${number}`] ?? "",
  ]);
  const own = hasOwn ? settingsIn(join(paths.gitDir, "config.worktree")) : [];
  return [...sharedFiles().flatMap(settingsIn), ...local, ...own, ...given];
}

function sharedFiles(): string[] {
  const { GIT_CONFIG_NOSYSTEM, GIT_CONFIG_SYSTEM, GIT_CONFIG_GLOBAL, PATH = "" } = process.env;
  // Homebrew and Git for Windows keep the system's file below their own prefix.
  const bin = PATH.split(delimiter).find((folder) => ["git", "git.exe"].some((name) => isFile(join(folder, name))));
  const system = GIT_CONFIG_SYSTEM ?? ["/etc/gitconfig", ...(bin ? [join(bin, "..", "etc", "gitconfig")] : [])];
  const user = GIT_CONFIG_GLOBAL ?? [join(userFolder(), "config"), expanded("~/.gitconfig")];
  return [isTrue(GIT_CONFIG_NOSYSTEM) ? [] : system, user].flat();
}

function fileSettings(file: string, paths: GitPaths | undefined, urls: string[], depth: number): Settings {
  if (depth > INCLUDE_DEPTH_MAX) {
    throw sourceError(`cannot read ${file}`, { detail: `Includes are nested more than ${INCLUDE_DEPTH_MAX} deep.` });
  }
  return parseConfig(textOf(file), file).flatMap(([key, value]): Settings => {
    const condition = /^includeif\.(.*)\.path$/.exec(key)?.[1];
    const isIncluded = key === "include.path" || (condition && paths && holds(condition, file, paths, urls));
    return isIncluded ? fileSettings(resolve(dirname(file), expanded(value)), paths, urls, depth + 1) : [[key, value]];
  });
}

/** Evaluate the condition of an `includeIf` section. */
function holds(condition: string, file: string, { gitDir }: GitPaths, urls: string[]): boolean {
  const [, kind, given = ""] = /^(gitdir|gitdir\/i|onbranch|hasconfig:remote\.\*\.url):(.*)$/s.exec(condition) ?? [];
  if (!kind) return false;
  let pattern = given.endsWith("/") && !kind.startsWith("hasconfig") ? `${given}**` : given;
  let candidates = urls;
  if (kind === "onbranch") candidates = /^ref: refs\/heads\/(.+)/.exec(textOf(join(gitDir, "HEAD")))?.slice(1) ?? [];
  if (kind.startsWith("gitdir")) {
    const base = pattern.startsWith(".") ? dirname(realOrSame(file)) : realOrSame(expanded("~/"));
    if (/^[.~]\//.test(pattern)) pattern = base + pattern.slice(1);
    else if (!isAbsolute(pattern)) pattern = `**/${pattern}`;
    candidates = [gitDir];
  }
  const bytesOf = (text: string) =>
    binary(Buffer.from(process.platform === "win32" ? text.replaceAll("\\", "/") : text));
  const [rule] = parseRules(`/${bytesOf(pattern)}`, file, "", kind === "gitdir/i");
  return candidates.some((each) => rule?.glob.test(bytesOf(each)));
}

function trackedPaths(gitDir: string, hashBytes: number): string[] {
  const { paths, link } = parseIndex(read(join(gitDir, "index")), hashBytes);
  if (!link?.subarray(0, hashBytes).some(Boolean)) return paths;
  // A split index has most of its entries in a shared file.
  const name = `sharedindex.${Buffer.from(link.subarray(0, hashBytes)).toString("hex")}`;
  const shared = parseIndex(read(join(gitDir, name)), hashBytes).paths;
  const deleted = new Set(setBits(Buffer.from(link.subarray(hashBytes)), shared.length));
  return [...paths, ...shared.filter((_, number) => !deleted.has(number))];
}

/** Yield the positions of the set bits of an EWAH bitmap, up to `size`. */
function* setBits(bitmap: Buffer, size: number): Generator<number> {
  const count = bitmap.length ? bitmap.readUInt32BE(4) : 0;
  for (let index = 0, position = 0, literals = 0; index < count; index += 1) {
    const word = bitmap.readBigUInt64BE(8 + 8 * index);
    const end = position + (literals ? 64 : Number((word >> 1n) & 0xffffffffn) * 64);
    for (let bit = position; bit < Math.min(end, size); bit += 1) {
      if ((literals ? word >> BigInt(bit - position) : word) & 1n) yield bit;
    }
    literals = literals ? literals - 1 : Number(word >> 33n);
    position = end;
  }
}
