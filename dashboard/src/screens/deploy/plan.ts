/** Previews a deploy. The node searches the files that it asks for, to plan the volumes for their data. */

import { localError } from "@/api/errors";
import type { Plan } from "@sdk/schema";
import type { Selection } from "@sdk/source/select";
import { skimText } from "@sdk/source/text";

import { node } from "./node";

const LISTING_LENGTH_MAX = 384 * 1024;

/** `secrets` are the app's own that the deploy will store, because they may say where its data is. */
export async function planWithSource(
  manifest: string,
  unedited: string | undefined,
  selection: Selection,
  secrets: Record<string, string>,
): Promise<Plan> {
  if (selection.isArchive) return node.plan(manifest, unedited);
  const listing = listingOf(selection);
  const texts = new Map<string, string>();
  for (;;) {
    const plan = await node.plan(manifest, unedited, { listing, texts: Object.fromEntries(texts), secrets });
    const { wanted } = plan;
    if (!wanted) return plan;
    const files = selection.files.filter(({ path }) => wanted.includes(path) && !texts.has(path));
    if (files.length === 0) throw localError("source", "the node asked for a file that is not in the source");
    for (const { path, entry } of files) texts.set(path, await skimText(entry));
  }
}

/** List as many paths as fit into one request. The deepest ones decide least. */
function listingOf({ files }: Selection): string {
  const depth = (path: string) => path.split("/").length;
  const kept: string[] = [];
  let length = 0;
  for (const path of files.map((file) => file.path).sort((one, other) => depth(one) - depth(other))) {
    length += JSON.stringify(`${path}\0`).length;
    if (length > LISTING_LENGTH_MAX) break;
    kept.push(path);
  }
  return kept.join("\0");
}
