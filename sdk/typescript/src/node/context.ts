/**
 * Selection of a container's files from a disk, by the rules of daemon/apps/source/context_files.py.
 *
 * A Dockerfile gets the paths that its steps name, without those in .dockerignore. Git's rules do not apply, except that
 * ignored .env files and .git stay on this machine unless they are asked for by name.
 */

import { existsSync, lstatSync, readdirSync, readlinkSync, type Stats } from "node:fs";
import { basename, dirname, join, posix, sep } from "node:path";

import type { ContainerInputs } from "../schema.js";
import { NO_FILES } from "../source/containers.js";
import { ignoresOf, ruleInAnyRepository } from "../source/ignores.js";
import { BYTES_MAX, isEnvFile, type SelectedFile, type Selection } from "../source/select.js";
import { readText } from "../source/text.js";
import { entryAt, type FileEntry, fileOf, type Folder, sourceError } from "../source/tree.js";
import { cannotRead, fileAtPath, openSource } from "./disk.js";
import {
  exceptionsOf,
  matches,
  mayMatchBelow,
  parseIgnoreFile,
  type Pattern,
  sourcePattern,
} from "./dockerPatterns.js";
import { isFile } from "./repository.js";

/** Lists the links and unusual modes of a context, which a bundle cannot hold. */
const ATTRIBUTES = ".freecloud-context.json";
const IGNORE_FILE = ".dockerignore";
const ENTRIES_MAX = 20_000;
const LINKS_FOLLOWED_MAX = 40;
const TOO_MUCH = { hint: "add the files that no container needs to .dockerignore" };

/** Select what a container needs from `source`. `sourcesOf` returns the patterns that a Dockerfile's steps read. */
export async function selectContext(
  source: string,
  project: string,
  { files, dockerfile, context }: ContainerInputs,
  sourcesOf: (text: string) => Promise<string[]>,
): Promise<Selection> {
  const found = new ContainerFiles(source, project);
  try {
    for (const path of files) await found.addNamed(inner(path));
    if (dockerfile) await found.addBuild(inner(dockerfile), inner(context ?? "."), sourcesOf);
    return await found.selection();
  } catch (error) {
    throw error instanceof Error && "path" in error ? cannotRead(String(error.path), error) : error;
  }
}

function inner(path: string): string {
  const normal = posix.join(path, ".");
  if (/^\/|(^|[\\/])\.\.([\\/]|$)/.test(normal)) throw sourceError(`${path} is not inside the source folder`);
  return normal;
}

class ContainerFiles {
  /** By path below the source. A folder has no entry. */
  private readonly entries = new Map<string, FileEntry | undefined>();
  private readonly links = new Map<string, string>();
  private readonly modes = new Map<string, number>();
  private readonly warnings = new Set<string>();
  private readonly followLinks: (path: string) => string;

  constructor(
    private readonly source: string,
    private readonly project: string,
  ) {
    this.followLinks = openSource(source, project).followLinks;
  }

  async selection(): Promise<Selection> {
    const [files, folders]: [SelectedFile[], string[]] = [[], []];
    for (const path of [...this.entries.keys()].sort()) {
      const entry = this.entries.get(path);
      if (entry) files.push({ path, entry, size: await entry.size() });
      else folders.push(path);
    }
    const bytes = files.reduce((sum, file) => sum + file.size, 0);
    if (bytes > BYTES_MAX) throw sourceError(`the deploy of ${this.source} is larger than 1 GiB`, TOO_MUCH);
    return { ...NO_FILES, files, folders, bytes, warnings: [...this.warnings] };
  }

  /** Add a file, or a folder without its ignored content. Links are replaced by their targets. */
  async addNamed(top: string): Promise<void> {
    const isIgnored = lstatSync(this.real(top)).isDirectory() ? await this.mountIgnores(top) : () => false;
    const pending = [{ path: top, above: [] as string[] }];
    for (let next = pending.pop(); next; next = pending.pop()) {
      const { path, above } = next;
      const real = this.real(path);
      if (above.includes(real)) {
        throw sourceError(`cannot deploy ${path}`, { detail: "it is a symbolic link to its own folder" });
      }
      if (!lstatSync(real).isDirectory()) {
        if (!(await this.withholds(path, real, path === top, "name it in `files`"))) this.add(path, fileAtPath(real));
        continue;
      }
      this.add(path);
      for (const entry of readdirSync(real, { withFileTypes: true })) {
        const below = posix.join(path, entry.name);
        if (entry.name.toLowerCase() === ".git" || isIgnored(below, entry.isDirectory())) continue;
        pending.push({ path: below, above: [...above, real] });
      }
    }
  }

  async addBuild(dockerfile: string, context: string, sourcesOf: (text: string) => Promise<string[]>): Promise<void> {
    await this.addNamed(dockerfile);
    const candidates = [dockerfile + IGNORE_FILE, posix.join(context, IGNORE_FILE)];
    const ignoreFile = candidates.find((path) => isFile(join(this.source, path)));
    if (ignoreFile) await this.addNamed(ignoreFile);
    const ignores = ignoreFile ? parseIgnoreFile(ignoreFile, await this.text(ignoreFile)) : [];
    const sources = new Set(await sourcesOf(await this.text(dockerfile)));
    this.add(context);
    for (let round = 0, before = 0; sources.size > before && round < LINKS_FOLLOWED_MAX; round += 1) {
      before = sources.size;
      const wanted = [...sources].map(sourcePattern);
      await this.walk(context, wanted, ignores);
      // COPY follows a link that it names, or that is on the way to what it names.
      for (const [path, target] of this.links) {
        const folder = path.replace(/\/?[^/]*$/, "");
        if (!matches(wanted, folder)) sources.add(posix.resolve("/", folder, target));
      }
    }
    if (this.links.size + this.modes.size === 0) return;
    const content = JSON.stringify({ links: Object.fromEntries(this.links), modes: Object.fromEntries(this.modes) });
    const entry = fileOf(ATTRIBUTES, () => Promise.resolve(new Blob([content])), false);
    this.add(posix.join(context, ATTRIBUTES), entry);
  }

  private async walk(context: string, wanted: Pattern[], ignores: Pattern[]): Promise<void> {
    const [top, exceptions, pending] = [this.real(context), exceptionsOf(ignores), ["."]];
    for (let folder = pending.pop(); folder; folder = pending.pop()) {
      for (const name of readdirSync(join(top, folder)).sort()) {
        const path = posix.join(folder, name);
        if (name === ATTRIBUTES || !(matches(wanted, path) || mayMatchBelow(wanted, path))) continue;
        const [real, whole, isIgnored] = [join(top, path), posix.join(context, path), matches(ignores, path)];
        const stats = lstatSync(real);
        if (isIgnored && !(stats.isDirectory() && mayMatchBelow(exceptions, path))) continue;
        const isNamed = [...wanted, ...exceptions].some(({ text }) => `${text}/`.startsWith(`${path}/`));
        const remedy = `add the line !${path} to .dockerignore`;
        if (name.toLowerCase() === ".git" && !isNamed) {
          if (!isIgnored)
            this.warnings.add(`${whole} is left out of the build context; if the build needs it, ${remedy}`);
        } else if (stats.isSymbolicLink()) {
          this.links.set(path, readlinkSync(real).replaceAll(sep, "/"));
          this.add(posix.dirname(whole));
        } else if (stats.isDirectory()) {
          pending.push(path);
          if (!isIgnored) this.addWithMode(context, path, stats);
        } else if (stats.isFile() && matches(wanted, path) && !(await this.withholds(whole, real, isNamed, remedy))) {
          this.addWithMode(context, path, stats, fileAtPath(real));
        }
      }
    }
  }

  private addWithMode(context: string, path: string, stats: Stats, entry?: FileEntry): void {
    this.add(posix.join(context, path), entry);
    const mode = stats.mode & 0o777;
    // Docker makes every file from Windows executable.
    if (process.platform === "win32") this.modes.set(path, 0o755);
    else if (mode !== (mode & 0o100 ? 0o755 : 0o644)) this.modes.set(path, mode);
  }

  private add(path: string, entry?: FileEntry): void {
    if (path !== ".") this.entries.set(path, entry);
    if (this.entries.size + this.links.size > ENTRIES_MAX) {
      throw sourceError(`the deploy of ${this.source} has more than ${ENTRIES_MAX} files and folders`, TOO_MUCH);
    }
  }

  private real(path: string): string {
    const place = join(this.source, path);
    if (existsSync(place)) return this.followLinks(place);
    throw sourceError(`${place} does not exist`, { hint: "paths in app.yaml are relative to the source folder" });
  }

  private text(path: string): Promise<string> {
    return readText(fileAtPath(this.real(path)), path);
  }

  /** Compile the nearest .dockerignore of a folder of `files`, without the lines that cover all of that folder. */
  private async mountIgnores(top: string): Promise<(path: string, isFolder: boolean) => boolean> {
    let base = top;
    for (; !isFile(join(this.source, base, IGNORE_FILE)); base = posix.dirname(base)) {
      if (base === ".") return () => false;
    }
    const [file, anyEntry] = [posix.join(base, IGNORE_FILE), posix.relative(base, `${top}/\u0001`)];
    const patterns = parseIgnoreFile(file, await this.text(file)).filter(({ covers }) => !covers.test(anyEntry));
    return (path, isFolder) => {
      const below = posix.relative(base, path);
      if (!matches(patterns, below) || (isFolder && mayMatchBelow(exceptionsOf(patterns), below))) return false;
      this.warnings.add(`${file} leaves files out of the mounted folder ${top}`);
      return true;
    };
  }

  /** Decide whether a file stays on this machine because it may hold secrets, and warn either way. */
  private async withholds(path: string, real: string, isNamed: boolean, remedy: string): Promise<boolean> {
    if (!isEnvFile(posix.basename(path)) && !isEnvFile(basename(real))) return false;
    if (isNamed || !(await isIgnoredByGit(real, this.project))) {
      this.warnings.add(
        `${path} is included in the deploy and may contain secrets; use the option \`secrets\` instead`,
      );
      return false;
    }
    const why = "git ignores it and it may contain secrets";
    this.warnings.add(`${path} is left out of the deploy, because ${why}; if the app needs the file, ${remedy}`);
    return true;
  }
}

async function isIgnoredByGit(file: string, project: string): Promise<boolean> {
  const { root, path, options } = openSource(dirname(file), project);
  const top = options.disk?.top ?? [];
  const ignores = await ignoresOf((await entryAt(root, top)) as Folder, path.slice(top.length));
  return ruleInAnyRepository(ignores, basename(file)) !== undefined;
}
