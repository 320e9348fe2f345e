/** The evidence by which a node recognizes a project. daemon/apps/source/identity.py computes the same values. */

import { FreecloudError } from "../errors.js";
import { hashOf } from "./git.js";
import { bytesOf, type FileEntry, type Folder } from "./tree.js";

export interface Identity {
  repository?: string;
  ids?: string[];
  stamps?: string[];
  files?: string[];
}

/** The fields of a deploy that say whose app it may replace. The OpenAPI document does not describe the object. */
export interface Claim {
  identity?: Record<string, never>;
  replace?: boolean;
}

export const OTHER_PROJECT = "app.other-project";

const FOLDERS_SEARCHED_MAX = 64;
const FILES_MAX = 24;
const STAMPS_MAX = 3;
const FILE_BYTES_MAX = 256 * 1024;
const CODE_FILE = /\.(py|[cm]?[jt]sx?|go|rb|php|rs|java|sh|html|css|vue|svelte)$|^Dockerfile$/;
const SETTINGS_FILE = /\.ya?ml$/;
const GENERATED_FOLDERS = ["node_modules", "venv", "vendor", "dist", "build", "target", "__pycache__"];
const CARRIAGE_RETURN = 13;

export function claimOf(identity: Identity | undefined, replace: boolean): Claim {
  return { identity: identity as Record<string, never>, replace };
}

/** Hash a sample of a project's code, or of its settings if it has no code. */
export async function fingerprintsOf(folder: Folder, source = folder): Promise<string[]> {
  const code = await fingerprints(source, CODE_FILE);
  return code.length > 0 ? code : fingerprints(folder, SETTINGS_FILE);
}

/**
 * Identify a folder in a browser by its name and the times of its oldest files.
 *
 * A time in whole seconds does not count, because every folder that is unpacked from one archive has it.
 */
export async function stampsOf(folder: Folder): Promise<string[]> {
  const files: { name: string; time: number }[] = [];
  for (const entry of (await unlessUnreadable(folder.list()))?.values() ?? []) {
    if (entry.kind !== "file" || !entry.modified || entry.name.startsWith(".")) continue;
    const time = await unlessUnreadable(entry.modified());
    if (time && time % 1000 !== 0) files.push({ name: entry.name, time });
  }
  files.sort((a, b) => a.time - b.time || (a.name < b.name ? -1 : 1));
  return Promise.all(files.slice(0, STAMPS_MAX).map(({ name, time }) => hashOf(`${folder.name}/${name} ${time}`)));
}

async function fingerprints(top: Folder, wanted: RegExp): Promise<string[]> {
  const folders: [string, Folder][] = [["", top]];
  const found: string[] = [];
  for (const [prefix, folder] of folders) {
    const entries = [...((await unlessUnreadable(folder.list()))?.values() ?? [])];
    for (const entry of entries
      .filter(({ name }) => !name.startsWith("."))
      .sort((a, b) => (a.name < b.name ? -1 : 1))) {
      if (entry.kind === "folder") {
        const isSearched = !GENERATED_FOLDERS.includes(entry.name) && folders.length < FOLDERS_SEARCHED_MAX;
        if (isSearched) folders.push([`${prefix}${entry.name}/`, entry]);
      } else if (entry.kind === "file" && wanted.test(entry.name)) {
        const hash = await unlessUnreadable(fingerprint(prefix + entry.name, entry));
        if (hash) found.push(hash);
        if (found.length === FILES_MAX) return found;
      }
    }
  }
  return found;
}

async function fingerprint(path: string, file: FileEntry): Promise<string | undefined> {
  const size = await file.size();
  if (size === 0 || size > FILE_BYTES_MAX) return undefined;
  const name = new TextEncoder().encode(`${path}\0`);
  const content = (await bytesOf(file, FILE_BYTES_MAX)).filter((byte) => byte !== CARRIAGE_RETURN);
  const both = new Uint8Array(name.length + content.length);
  both.set(name);
  both.set(content, name.length);
  return hashOf(both);
}

/** Packing reports an unreadable file, unless it is left out. */
function unlessUnreadable<T>(reading: Promise<T>): Promise<T | undefined> {
  return reading.catch((error: unknown) => {
    if (error instanceof FreecloudError) return undefined;
    throw error;
  });
}
