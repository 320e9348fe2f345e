/** The identity of a project on the disk, as daemon/apps/source/identity.py computes it. */

import { existsSync, lstatSync, readdirSync, realpathSync, statSync } from "node:fs";
import { join, relative, resolve } from "node:path";

import { hashOf, placeOf } from "../source/git.js";
import { fingerprintsOf, type Identity } from "../source/identity.js";
import { folderAt, partsOf } from "./disk.js";
import { gitPathsAround, realOrSame, repositoryOf } from "./repository.js";

const CLONES_FOLLOWED_MAX = 3;
const STAMPS_MAX = 3;

/** `given` has the manifest, and `code` is the folder that its `source` names. */
export async function identityOf(given: string, code: string): Promise<Identity> {
  const folder = realpathSync(given);
  const source = existsSync(code) && statSync(code).isDirectory() ? realpathSync(code) : folder;
  const ids = await Promise.all([folder, source, originalOf(source)].map(projectIds));
  const origin = originOf(originalOf(source)) ?? originOf(originalOf(folder));
  return {
    repository: origin ? await hashOf(placeOf(origin.url)) : "",
    ids: [...new Set(ids.flat())],
    stamps: await stampsOf(folder),
    files: await fingerprintsOf(folderAt(folder), folderAt(source)),
  };
}

/** Return the ids that an app which was detected in this folder may have, starting with the one for a new release. */
export async function folderIds(folder: string): Promise<string[]> {
  return (await Promise.all([projectIds(folder), projectIds(originalOf(folder)), stampsOf(folder)])).flat();
}

function projectIds(folder: string): Promise<string[]> {
  const origin = originOf(folder);
  const places = origin ? [`${placeOf(origin.url)}\0${partsOf(folder, origin.top).join("/") || "."}`] : [];
  return Promise.all([...places, folder].map(hashOf));
}

function originOf(folder: string): { url: string; top: string } | undefined {
  const paths = gitPathsAround(folder);
  const url = paths && repositoryOf(paths.top, paths).origin;
  return url ? { url, top: paths.top } : undefined;
}

/** Return the same place in the work tree on this machine that a folder was cloned from, or else the folder. */
function originalOf(folder: string, followed = 0): string {
  const origin = followed < CLONES_FOLLOWED_MAX ? originOf(folder) : undefined;
  if (!origin) return folder;
  const other = resolve(origin.top, origin.url.replace(/^file:\/\//, "").replace(/\/\.git$/, ""));
  if (!existsSync(join(other, ".git"))) return folder;
  return originalOf(join(realOrSame(other), relative(origin.top, folder)), followed + 1);
}

/** Identify the folder's oldest files on their disk. A move of the folder keeps these values; a copy does not. */
function stampsOf(folder: string): Promise<string[]> {
  const { ino } = statSync(folder, { bigint: true });
  const files = readdirSync(folder, { withFileTypes: true })
    .filter((each) => each.isFile() && !each.name.startsWith("."))
    .map((each) => lstatSync(join(folder, each.name), { bigint: true }))
    .sort((a, b) => Number(a.ctimeNs - b.ctimeNs || a.ino - b.ino));
  return Promise.all(files.slice(0, STAMPS_MAX).map((each) => hashOf(`${ino} ${each.ino} ${each.ctimeNs}`)));
}
