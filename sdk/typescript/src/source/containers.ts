/**
 * Selection of the files that containers need: their build contexts and the sources of `files`.
 *
 * Git's rules do not apply, as in daemon/apps/source/context_files.py. The node applies .dockerignore again, so the patterns
 * here only keep files from being uploaded.
 */

import type { Manifest } from "./manifest.js";
import { parseRules } from "./patterns.js";
import { select, type Selection, type SelectOptions } from "./select.js";
import { skimText } from "./text.js";
import { binary, type Folder, resolve } from "./tree.js";

export const NO_FILES: Selection = { files: [], leftOut: [], envFiles: [], bytes: 0, warnings: [], isArchive: false };

export function isContainer(manifest: Manifest | undefined): boolean {
  return !!manifest && (manifest.has("image") || manifest.has("dockerfile"));
}

/** Return the Dockerfile and the context of a manifest, relative to its source. */
export function buildOf(manifest: Manifest | undefined): { path: string; context: string } | undefined {
  if (!manifest?.has("dockerfile")) return undefined;
  const context = normalized(manifest.value("dockerfile.context"));
  const named = manifest.value("dockerfile.path") || manifest.value("dockerfile").replace(/^(true|yes|on)$/i, "");
  return { path: normalized(named || `${context}/Dockerfile`), context };
}

function normalized(path: string): string {
  return path
    .split("/")
    .filter((part) => part && part !== ".")
    .join("/");
}

/** Return whether a path is another one or lies below it. The empty path is the top folder. */
function isWithin(path: string, top: string): boolean {
  return !top || `${path}/`.startsWith(`${top}/`);
}

/** Return whether a pattern matches a path or one of the folders above it. */
function covers(glob: { test(path: string): boolean }, path: string): boolean {
  const parts = bytesOf(path).split("/");
  return parts.some((_, index) => glob.test(parts.slice(0, index + 1).join("/")));
}

/**
 * Compile a .dockerignore into a function that returns the line that excludes a path, if one does. Lines that cover all
 * of the folder `mounted` do not apply.
 */
export function dockerIgnores(text: string, file: string, mounted?: string) {
  const lines = text.split("\n").flatMap((written) => {
    const line = written.trim();
    const pattern = normalized(line.replace(/^!\s*/, ""));
    const [rule] = parseRules(bytesOf(`/${pattern.replace(/(^|\/)\*\*(?=[^/])/, "$1**/*")}`), file);
    if (!rule || !pattern || written.startsWith("#")) return [];
    if (mounted !== undefined && covers(rule.glob, normalized(`${mounted}/\u0001`))) return [];
    return { line, pattern, glob: rule.glob, isException: line.startsWith("!") };
  });
  return (path: string, isFolder: boolean): string | undefined => {
    const parts = bytesOf(path).split("/");
    const last = lines.findLast(({ glob }) => covers(glob, path));
    const mayKeepBelow = ({ pattern, isException }: (typeof lines)[number]) => {
      const [start = ""] = pattern.split(/[*?[\\]/);
      const isDeep = pattern.includes("**") || pattern.split("/").length > parts.length;
      return isException && isDeep && (start.startsWith(`${path}/`) || `${path}/`.startsWith(start));
    };
    if (!last || last.isException || (isFolder && lines.some(mayKeepBelow))) return undefined;
    return `\`${last.line}\` in ${file}`;
  };
}

function bytesOf(text: string): string {
  return binary(new TextEncoder().encode(text));
}

/** Compile the rules for a source of `files`: those of its own .dockerignore, or else of the nearest one above it. */
async function mountIgnores(root: Folder, [from, source]: [string[], string], top: string) {
  const parts = top ? top.split("/") : [];
  for (let depth = parts.length; depth >= 0; depth--) {
    const file = [...parts.slice(0, depth), ".dockerignore"].join("/");
    const found = await resolve(root, from, `${source}/${file}`);
    if (typeof found === "string" || found.entry.kind !== "file") continue;
    const ignores = dockerIgnores(await skimText(found.entry), file, parts.slice(depth).join("/"));
    return (path: string, isFolder: boolean) => ignores(path.split("/").slice(depth).join("/"), isFolder);
  }
  return dockerIgnores("", "");
}

/** List what these manifests need from `source`, a path relative to the folder `from`, except the paths `withheld`. */
export async function selectForContainers(
  root: Folder,
  [from, source]: [string[], string],
  manifests: (Manifest | undefined)[],
  options: SelectOptions,
  withheld: string[] = [],
): Promise<Selection> {
  const named = manifests.flatMap((manifest) => manifest?.keys("files").map(normalized) ?? []);
  const contexts: { top: string; ignores: ReturnType<typeof dockerIgnores> }[] = [];
  const mounts: typeof contexts = [];
  for (const top of new Set(named)) mounts.push({ top, ignores: await mountIgnores(root, [from, source], top) });
  for (const { path, context } of manifests.flatMap((manifest) => buildOf(manifest) ?? [])) {
    let ignores = dockerIgnores("", "");
    // The Dockerfile's own ignore file takes the place of the context's.
    for (const file of [normalized(`${context}/.dockerignore`), `${path}.dockerignore`]) {
      const found = await resolve(root, from, `${source}/${file}`);
      if (typeof found === "string" || found.entry.kind !== "file") continue;
      ignores = dockerIgnores(await skimText(found.entry), file);
      named.push(file);
    }
    named.push(path);
    contexts.push({ top: context, ignores });
  }
  if (named.length === 0) return NO_FILES;
  const rule = (path: string, isFolder: boolean) => {
    if (withheld.includes(path)) return "holds secrets or data";
    if (named.some((each) => isWithin(each, path))) return undefined;
    const reasons = mounts.filter(({ top }) => isWithin(path, top)).map(({ ignores }) => ignores(path, isFolder));
    for (const { top, ignores } of contexts) {
      if (isWithin(top, path)) return undefined;
      if (isWithin(path, top)) reasons.push(ignores(path.slice(top ? top.length + 1 : 0), isFolder));
    }
    return reasons.includes(undefined) ? undefined : (reasons[0] ?? "no container uses it");
  };
  return select(root, from, source, { ...options, rule, named });
}
