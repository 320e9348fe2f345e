/** Object keys in URLs, routes and commands. A key is a name and not a path: `..` and `//` mean themselves. */

import { type ApiError, localError } from "@/api/errors";
import { command } from "@/lib/command";

const KEY_BYTES_MAX = 1024;
const DEFAULT_BUCKET = "files";

/** Return why a browser cannot address an object with this key. */
export function keyError(key: string): ApiError | undefined {
  const invalid = (detail: string) => localError("key", "invalid object key", { detail });
  if (key === "." || key === "..") {
    return localError("key", `a browser cannot address the key "${key}"`, {
      detail: "it would resolve the key as a folder in the URL",
      hint: "use `freecloud storage` instead",
    });
  }
  if (/\p{Surrogate}/u.test(key)) return invalid("it is not valid Unicode");
  if ([...key].some((char) => char < " " || char === "\x7f")) return invalid("it contains a control character");
  const bytes = new TextEncoder().encode(key).length;
  return bytes < 1 || bytes > KEY_BYTES_MAX
    ? invalid(`it has ${bytes} bytes, and may have 1 to ${KEY_BYTES_MAX}`)
    : undefined;
}

export function checkKey(key: string): void {
  const error = keyError(key);
  if (error) throw error;
}

/** Build an object's API path. Slashes are escaped too, or the browser would resolve `a/../b` to another object. */
export function objectPath(bucket: string, key: string): string {
  checkKey(key);
  return `/v1/buckets/${encodeURIComponent(bucket)}/${encodeURIComponent(key)}`;
}

export function bucketNameError(name: string): string | undefined {
  if (/^[a-z0-9][a-z0-9-]{1,61}[a-z0-9]$/.test(name)) return undefined;
  return "Use 3 to 63 lowercase letters, digits and hyphens, with no hyphen at either end.";
}

export function folderRoute(bucket: string, folder = ""): string {
  return `/files/${encodeURIComponent(bucket)}${folder ? `?${new URLSearchParams({ folder })}` : ""}`;
}

/** Split a folder such as `a/b/` into its breadcrumbs. A doubled slash makes a folder without a name. */
export function crumbsOf(folder: string): { name: string; folder: string }[] {
  const names = folder.split("/").slice(0, -1);
  return names.map((name, index) => ({ name, folder: `${names.slice(0, index + 1).join("/")}/` }));
}

/** Return the last part of a key or folder, without a folder's slash. */
export function nameOf(key: string): string {
  return key.replace(/\/$/, "").split("/").at(-1) ?? "";
}

/** Return whether every part of a key can be the name of a local file or folder. */
export function isPlainPath(key: string): boolean {
  return key.split("/").every((part) => !["", ".", ".."].includes(part));
}

/** Return why a path that the user typed cannot be used below `folder`. */
export function pathError(folder: string, path: string): string | undefined {
  if (path !== "" && !isPlainPath(path)) return "A name cannot be empty, . or ..";
  const detail = path && keyError(folder + path)?.problem.detail;
  return detail ? `The path is invalid: ${detail}.` : undefined;
}

/** Build a `freecloud storage` command for some keys or one prefix. An empty one is left out. */
export function storageCommand(verb: string, bucket: string, key: string | string[], ...flags: string[]): string {
  const keys = [key].flat().filter(Boolean);
  const options = [...(bucket === DEFAULT_BUCKET ? [] : ["--bucket", bucket]), ...flags];
  const looksLikeFlag = keys.some((each) => each.startsWith("-"));
  return command("storage", verb, ...(looksLikeFlag ? [...options, "--", ...keys] : [...keys, ...options]));
}

/** Point a share link at `origin`. The path is kept as it is, because the link's proof covers the exact key. */
export function atOrigin(url: string, origin: string): string {
  return origin + url.slice(url.indexOf("/v1/shared/"));
}
