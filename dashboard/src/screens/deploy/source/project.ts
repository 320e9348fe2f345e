/** A chosen folder or archive, with the manifests, .env files, Dockerfiles and compose files that it offers. */

import { idOf, projectIdOf } from "@sdk/source/git";
import { MANIFEST_NAMES } from "@sdk/source/names";
import { isAlwaysLeftOut, isEnvFile } from "@sdk/source/select";
import { skimText } from "@sdk/source/text";
import { type FileEntry, type Folder, resolve, treeOf } from "@sdk/source/tree";

import type { Choice } from "./choice";

const COMPOSE_FILE = /^(docker-)?compose([.-](?!override\.).*)?\.ya?ml$/;
const DOCKERFILE = /^(docker|container)file(\.(?!.*(ignore|md)$).+)?$|\.dockerfile$/i;
const SEARCH_DEPTH = 3;
const SEARCHED_FOLDERS_MAX = 200;
const OFFERS_MAX = 30;

export interface Project {
  label: string;
  /** An image has no files, and its label is its name. */
  kind: Choice["kind"] | "image";
  root: Folder;
  /** The CLI's id for a clone of a repository; otherwise a random one, because a browser hides the folder's path. */
  id: string;
  hasOrigin: boolean;
  /** By path, the nearest first. */
  manifests: Map<string, FileEntry>;
  envFiles: Map<string, FileEntry>;
  dockerfiles: string[];
  composeFiles: string[];
}

type Offers = Pick<Project, "manifests" | "envFiles" | "dockerfiles" | "composeFiles">;

export async function imageProject(image: string, id: string): Promise<Project> {
  const root = treeOf(image, []);
  return { label: image, kind: "image", root, id, hasOrigin: true, ...(await findOffers(root)) };
}

export async function openProject(choice: Choice): Promise<Project> {
  const root = await choice.open();
  const originId = await projectIdOf(root);
  const id = originId ?? idOf(crypto.getRandomValues(new Uint8Array(8)));
  return { label: choice.label, kind: choice.kind, root, id, hasOrigin: !!originId, ...(await findOffers(root)) };
}

/** Return the manifest that `freecloud deploy` would use in the project's folder. */
export function defaultManifest(project: Project): string | null {
  return MANIFEST_NAMES.find((name) => project.manifests.has(name)) ?? null;
}

async function findOffers(root: Folder): Promise<Offers> {
  const dockerfiles: string[] = [];
  const composeFiles: string[] = [];
  const [manifests, envFiles] = [new Map<string, FileEntry>(), new Map<string, FileEntry>()];
  const queue: [string[], Folder][] = [[[], root]];
  for (const [parents, folder] of queue) {
    for (const entry of [...(await folder.list()).values()].sort((a, b) => (a.name < b.name ? -1 : 1))) {
      const { name } = entry;
      const path = [...parents, name];
      if (entry.kind === "folder") {
        const isInReach = path.length < SEARCH_DEPTH && queue.length < SEARCHED_FOLDERS_MAX && !name.startsWith(".");
        if (isInReach && !(await isAlwaysLeftOut(entry))) queue.push([path, entry]);
        continue;
      }
      if (DOCKERFILE.test(name) && dockerfiles.length < OFFERS_MAX) dockerfiles.push(path.join("/"));
      if (COMPOSE_FILE.test(name) && composeFiles.length < OFFERS_MAX) composeFiles.push(path.join("/"));
      const isYaml = /\.ya?ml$/.test(name) && (parents.length === 0 || MANIFEST_NAMES.includes(name));
      const found = isYaml || isEnvFile(name) ? await resolve(root, parents, name) : "missing";
      if (typeof found === "string" || found.entry.kind !== "file") continue;
      if (isEnvFile(name)) {
        if (envFiles.size < OFFERS_MAX) envFiles.set(path.join("/"), found.entry);
      } else if (MANIFEST_NAMES.includes(path.join("/"))) manifests.set(name, found.entry);
      else if (manifests.size < OFFERS_MAX && looksLikeManifest(await skimText(found.entry))) {
        manifests.set(path.join("/"), found.entry);
      }
    }
  }
  return { manifests, envFiles, dockerfiles, composeFiles };
}

function looksLikeManifest(text: string): boolean {
  return /^name:/m.test(text) && /^(command|runtime|image|dockerfile):/m.test(text);
}
