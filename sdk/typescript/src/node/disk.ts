/** A project on the disk as a tree, with the limits that daemon/apps/source/source_files.py puts on symbolic links. */

import { createReadStream, existsSync, lstatSync, readlinkSync, realpathSync, type Dirent } from "node:fs";
import { readdir } from "node:fs/promises";
import { basename, dirname, isAbsolute, join, relative, resolve, sep } from "node:path";

import { reasonOf } from "../errorTree.js";
import type { SelectOptions } from "../source/select.js";
import {
  DEPTH_MAX,
  type Entry,
  type FileEntry,
  type Folder,
  type Link,
  once,
  sourceError,
  streamOf,
} from "../source/tree.js";
import { expanded, gitPathsAround, gitPathsAt, isFile, realOrSame, repositoryOf } from "./repository.js";

const REPLACE_LINK = "Replace the link with a copy, or add it to .gitignore.";

/** A source folder within the outermost folder that can affect its selection. */
export interface DiskSource {
  root: Folder;
  path: string[];
  options: SelectOptions;
  /** Return the real place of a path. Throws if a link is broken or leads outside the project. */
  followLinks: (path: string) => string;
}

/** Open the folder or archive `given`. `projectFolder` has the manifest, and stands in for a repository's top. */
export function openSource(given: string, projectFolder: string): DiskSource {
  if (!existsSync(given)) {
    throw sourceError(`the source ${given} does not exist`, { hint: "`source:` is relative to the manifest." });
  }
  const [source, project] = [realpathSync(given), realpathSync(projectFolder)];
  const repository = gitPathsAround(source)?.top;
  const rulesTop = repository ?? (isWithin(source, project) ? project : source);
  // A folder that contains the user's home directory is never a project, even if it is a repository.
  const mayBound = (top: string) => isWithin(source, top) && !isWithin(realOrSame(expanded("~/")), top);
  const isRepository = repository !== undefined && mayBound(repository);
  const boundary = isRepository ? repository : outermost([source, ...[process.cwd(), project].filter(mayBound)]);
  const top = isFile(source) ? dirname(source) : outermost([rulesTop, boundary]);
  const disk = new Disk(top, source, boundary, isRepository);
  return {
    root: disk.folder(top),
    followLinks: (path) => disk.checkedTarget(path),
    path: partsOf(source, top),
    options: { includeEnvFiles: true, disk: { top: partsOf(rulesTop, top) } },
  };
}

/** Open a folder by itself. */
export function folderAt(path: string): Folder {
  return new Disk(path, path, path, false).folder(path);
}

function outermost(folders: string[]): string {
  return folders.reduce((shortest, each) => (each.length < shortest.length ? each : shortest));
}

function isWithin(path: string, folder: string): boolean {
  const below = relative(folder, path);
  return !isAbsolute(below) && below.split(sep)[0] !== "..";
}

export function partsOf(path: string, folder: string): string[] {
  return relative(folder, path).split(sep).filter(Boolean);
}

class Disk {
  constructor(
    private readonly top: string,
    private readonly source: string,
    /** Links may not leave it, so that a downloaded project cannot make a deploy upload the user's other files. */
    private readonly boundary: string,
    private readonly isRepository: boolean,
  ) {}

  folder(path: string): Folder {
    const list = once(async () => {
      const found = await readdir(path, { withFileTypes: true }).catch((error: unknown) => {
        throw cannotRead(path, error);
      });
      return new Map(found.map((each) => [each.name, this.entry(join(path, each.name), each)]));
    });
    const repository = (always: boolean) => {
      const paths = gitPathsAt(path);
      return Promise.resolve(paths || always ? repositoryOf(path, paths) : undefined);
    };
    return { kind: "folder", name: basename(path), list, repository, hasFile: hasFileIn(path) };
  }

  private entry(path: string, found: Dirent): Entry {
    if (found.isSymbolicLink()) return this.link(path);
    return found.isDirectory() ? this.folder(path) : fileAtPath(path);
  }

  private link(path: string): Link {
    const missingTarget = () => {
      if (existsSync(path)) return Promise.resolve(undefined);
      const target = wouldBeAt(path);
      const isInside = isWithin(target, this.boundary);
      return Promise.resolve({ isInside, path: isInside ? partsOf(target, this.top) : target.split(sep) });
    };
    const target = () => Promise.resolve(partsOf(this.checkedTarget(path), dirname(path)).join("/"));
    return { kind: "link", name: basename(path), target, missingTarget, hasFile: hasFileIn(path) };
  }

  checkedTarget(link: string): string {
    const refusal = (target: string, problem: string) =>
      sourceError(`cannot deploy ${link}`, {
        detail: `It is a symbolic link to ${target}, which ${problem}.`,
        hint: REPLACE_LINK,
      });
    if (!existsSync(link)) throw refusal(readlinkSync(link), "does not exist or cannot be read");
    const target = realpathSync.native(link);
    if (isWithin(target, this.source)) return target;
    if (!isWithin(target, this.boundary)) throw refusal(target, `is outside ${this.boundary}`);
    if (!this.isRepository && partsOf(target, this.boundary).some((part) => part.startsWith("."))) {
      throw refusal(target, "is hidden and outside the source folder");
    }
    return target;
  }
}

/** Resolve the links in a path as far as they exist. */
function wouldBeAt(path: string, links = 0): string {
  if (existsSync(path) || dirname(path) === path) return realOrSame(path);
  const place = join(wouldBeAt(dirname(path), links), basename(path));
  try {
    return links < DEPTH_MAX ? wouldBeAt(resolve(dirname(place), readlinkSync(place)), links + 1) : place;
  } catch {
    return place; // it is not a link
  }
}

function hasFileIn(folder: string): (name: string) => Promise<boolean> {
  return (name) => Promise.resolve(isFile(join(folder, name)));
}

export function cannotRead(path: string, error: unknown) {
  return sourceError(`cannot read ${path}`, { detail: reasonOf(error) });
}

/** Describe a file. It is examined only when it is used, so an ignored one may be special or protected. */
export function fileAtPath(path: string): FileEntry {
  const stats = () => {
    try {
      const found = lstatSync(path);
      if (found.isFile()) return found;
      throw new Error("It is not a regular file.");
    } catch (error) {
      throw cannotRead(path, error);
    }
  };
  async function* chunks() {
    try {
      yield* createReadStream(path);
    } catch (error) {
      throw cannotRead(path, error);
    }
  }
  return {
    kind: "file",
    name: basename(path),
    get executable() {
      return process.platform === "win32" ? undefined : Boolean(stats().mode & 0o100);
    },
    size: () => Promise.resolve().then(() => stats().size),
    read: () => Promise.resolve(streamOf(chunks())),
  };
}
