/** The parts of a .git folder that decide what a deploy leaves out. Source: git-config(1), gitformat-index(5). */

import { skimText } from "./text.js";
import { binary, type Bytes, bytesOf, fileAt, type FileEntry, type Folder, sourceError } from "./tree.js";

export const INDEX_BYTES_MAX = 64 * 1024 * 1024;
const CONFIG_ITEM =
  /\s+|[#;][^\n]*|\[([A-Za-z0-9.-]+)(?:\s+"((?:[^"\\\n]|\\.)*)")?\]|([A-Za-z][A-Za-z0-9-]*)[ \t]*(?:=((?:[^"\\#;\n]|\\.|"(?:[^"\\\n]|\\.)*")*))?/sy;
const ESCAPES: Record<string, string> = { n: "\n", t: "\t", b: "\b", "\n": "" };

export interface Repository {
  origin: string;
  ignoreCase: boolean;
  precompose?: boolean;
  userExclude?: FileEntry;
  exclude: FileEntry | undefined;
  /** The paths in the index, as strings of bytes. */
  tracked: () => Promise<string[]>;
}

/** Return the repository whose work tree starts at this folder. A browser reads no submodule's index. */
export async function repositoryAt(folder: Folder): Promise<Repository | undefined> {
  if (folder.repository) return folder.repository(false);
  const git = (await folder.list()).get(".git");
  if (git?.kind === "file" && (await skimText(git, 8)) === "gitdir: ") {
    return { origin: "", ignoreCase: false, exclude: undefined, tracked: () => Promise.resolve([]) };
  }
  if (git?.kind !== "folder" || !(await fileAt(git, ["HEAD"]))) return undefined;
  const [config, index] = [await fileAt(git, ["config"]), await fileAt(git, ["index"])];
  const settings = new Map(parseConfig(config ? await skimText(config) : "", ".git/config"));
  const hashBytes = settings.get("extensions.objectformat") === "sha256" ? 32 : 20;
  return {
    origin: settings.get("remote.origin.url") ?? "",
    ignoreCase: isTrue(settings.get("core.ignorecase")),
    exclude: await fileAt(git, ["info", "exclude"]),
    tracked: async () => (index ? parseIndex(await bytesOf(index, INDEX_BYTES_MAX), hashBytes).paths : []),
  };
}

export function isTrue(value = ""): boolean {
  return !/^(|0|false|no|off)$/i.test(value);
}

/** Return the settings of a configuration file in their order, keyed like `core.excludesfile`. */
export function parseConfig(content: string, file: string): [string, string][] {
  const text = `${content.replaceAll("\r\n", "\n")}\n`;
  const settings: [string, string][] = [];
  let section = "";
  for (let at = 0; at < text.length; at = CONFIG_ITEM.lastIndex) {
    CONFIG_ITEM.lastIndex = at;
    const [item, name, subsection, key, value = "true"] = CONFIG_ITEM.exec(text) ?? [];
    if (!item) throw sourceError(`invalid git configuration in ${file}, line ${text.slice(0, at).split("\n").length}`);
    if (name) section = name.toLowerCase() + (subsection === undefined ? "" : `.${subsection.replace(/\\(.)/g, "$1")}`);
    const unquoted = value.trim().replace(/\\(.)|"/gs, (_, char: string = "") => ESCAPES[char] ?? char);
    if (key) settings.push([`${section}.${key.toLowerCase()}`, unquoted]);
  }
  return settings;
}

/** Return the paths of an index file, and the `link` extension of a split index. */
export function parseIndex(bytes: Bytes, hashBytes: number): { paths: string[]; link?: Bytes } {
  if (bytes.length === 0) return { paths: [] };
  const damaged = sourceError("cannot read the git index", { hint: "Check it with `git status`." });
  const view = new DataView(bytes.buffer);
  const version = bytes.length < 12 ? 0 : view.getUint32(4);
  if (binary(bytes.subarray(0, 4)) !== "DIRC" || version < 2 || version > 4) throw damaged;
  const paths: string[] = [];
  let at = 12;
  for (let count = view.getUint32(8); count > 0; count -= 1) {
    const start = at;
    at += 40 + hashBytes;
    at += (bytes[at] ?? 0) & 0x40 ? 4 : 2;
    let kept = "";
    if (version === 4) {
      // A varint gives the number of bytes to drop from the previous path.
      let dropped = (bytes[at] ?? 0) & 0x7f;
      while ((bytes[at++] ?? 0) & 0x80) dropped = ((dropped + 1) << 7) | ((bytes[at] ?? 0) & 0x7f);
      const previous = paths.at(-1) ?? "";
      kept = previous.slice(0, previous.length - dropped);
    }
    const end = bytes.indexOf(0, at);
    if (end < 0) throw damaged;
    paths.push(kept + binary(bytes.subarray(at, end)));
    at = version === 4 ? end + 1 : start + ((end - start + 8) & ~7);
  }
  for (; at + 8 <= bytes.length - hashBytes; at += 8 + view.getUint32(at + 4)) {
    if (binary(bytes.subarray(at, at + 4)) !== "link") continue;
    return { paths, link: bytes.slice(at + 8, at + 8 + view.getUint32(at + 4)) };
  }
  return { paths };
}

/** Return the id that `freecloud deploy` gives every clone of this repository, or undefined if it has no origin. */
export async function projectIdOf(root: Folder, path = "."): Promise<string | undefined> {
  const origin = (await repositoryAt(root))?.origin;
  return origin ? hashOf(`${placeOf(origin)}\0${path}`) : undefined;
}

/** Reduce the SSH and HTTPS URLs of a repository to the same host and path, without credentials. */
export function placeOf(origin: string): string {
  return origin
    .replace(/^[\w+]+:\/\/(?:[^/]*@)?([^/]*?)(?::\d+)?\/|^(?:[^/]*@)?([^/:]+):\/?/, "$1$2/")
    .toLowerCase()
    .replace(/\/+$/, "")
    .replace(/\.git$/, "");
}

export async function hashOf(content: string | Bytes): Promise<string> {
  const bytes = typeof content === "string" ? new TextEncoder().encode(content) : content;
  return idOf(new Uint8Array(await crypto.subtle.digest("SHA-256", bytes)));
}

export function idOf(bytes: Uint8Array): string {
  return bytes.subarray(0, 8).toHex();
}
