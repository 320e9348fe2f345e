/** The identity by which the node tells a project from another of the same name. A browser knows no folder's path. */

import { ApiError } from "@/api/errors";
import { hashOf, placeOf, projectIdOf, repositoryAt } from "@sdk/source/git";
import { claimOf, fingerprintsOf, type Identity, OTHER_PROJECT, stampsOf } from "@sdk/source/identity";
import { readManifest } from "@sdk/source/manifest";
import { type Folder, resolve } from "@sdk/source/tree";

import { node } from "./node";
import type { Inputs } from "./review";
import type { Project } from "./source/project";

/** Return a deploy's fields for its project. They replace another project's app only together with a risk to accept. */
export async function claimFor({ project, draft, target }: Inputs, name: string, manifest: string) {
  const identity = await identityOf(project, draft.path, readManifest(manifest)?.value("source") || ".");
  const claim = claimOf(identity, target === name);
  try {
    await node.check(manifest, claim);
    return { claim };
  } catch (error) {
    if (!(error instanceof ApiError) || error.problem.code !== OTHER_PROJECT) throw error;
    const reason = `${name} seems to come from another project, and this one would get its secrets and data. To keep it, choose another name in the settings.`;
    return { claim: claimOf(identity, true), risk: { label: `Replace ${name} with this project`, reason } };
  }
}

/** `file` is the path of the manifest or the compose file, and `source` is relative to its folder. */
export async function identityOf(
  { root, kind }: Project,
  file: string | null,
  source = ".",
): Promise<Identity | undefined> {
  if (kind === "image") return {};
  if (!crypto.subtle) return undefined; // a page without HTTPS has no hash functions
  const path = file?.split("/").slice(0, -1) ?? [];
  const folder = (await folderAt(root, path, ".")) ?? root;
  const origin = (await repositoryAt(root))?.origin;
  const id = await projectIdOf(root, path.join("/") || ".");
  return {
    repository: origin ? await hashOf(placeOf(origin)) : "",
    ids: id ? [id] : [],
    stamps: await stampsOf(folder),
    files: await fingerprintsOf(folder, await folderAt(root, path, source)),
  };
}

async function folderAt(root: Folder, from: string[], relative: string): Promise<Folder | undefined> {
  const found = await resolve(root, from, relative);
  return typeof found !== "string" && found.entry.kind === "folder" ? found.entry : undefined;
}
