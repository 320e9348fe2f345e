/** A project's files as a tree that is read on demand, whether they come from a folder or from an archive. */

import { FreecloudError, localError } from "../errors.js";
import { chunksOf } from "../streams.js";
import type { Repository } from "./git.js";

export interface FileEntry {
  kind: "file";
  name: string;
  /** Undefined if the source does not record permissions. */
  executable?: boolean;
  size: () => Promise<number>;
  /** In a browser: when the file was last written, in milliseconds. */
  modified?: () => Promise<number | undefined>;
  read: () => Promise<ReadableStream<Bytes>>;
}

export interface Folder {
  kind: "folder";
  name: string;
  list: () => Promise<Map<string, Entry>>;
  /** On a disk: look for a file, even if the folder may not be listed. */
  hasFile?: (name: string) => Promise<boolean>;
  /** On a disk: read git's settings, which are partly outside the tree. `always` gives the user's without a repository. */
  repository?: (always: boolean) => Promise<Repository | undefined>;
}

/** A symbolic link. A browser sees them only in archives. */
export interface Link {
  kind: "link";
  name: string;
  target: () => Promise<string>;
  hasFile?: Folder["hasFile"];
  /** On a disk: where the target of a broken link would be. The path is absolute unless it is inside the tree. */
  missingTarget?: () => Promise<{ path: string[]; isInside: boolean } | undefined>;
}

export type Entry = FileEntry | Folder | Link;
export type Bytes = Uint8Array<ArrayBuffer>;

export const DEPTH_MAX = 32;
/** A smaller file is read in one piece, because opening a Blob's stream takes longer than that. */
export const SMALL_FILE_BYTES = 256 * 1024;

export function sourceError(title: string, more: { detail?: string; hint?: string } = {}) {
  return localError("source", title, more);
}

export function fileOf(
  name: string,
  open: () => Promise<Blob & { lastModified?: number }>,
  executable?: boolean,
): FileEntry {
  const blob = once(open);
  const size = async () => (await blob()).size;
  const modified = async () => (await blob()).lastModified;
  return { kind: "file", name, executable, size, modified, read: async () => streamOfBlob(await blob()) };
}

async function streamOfBlob(blob: Blob): Promise<ReadableStream<Bytes>> {
  return blob.size > SMALL_FILE_BYTES ? blob.stream() : streamOf([new Uint8Array(await blob.arrayBuffer())]);
}

export function streamOf(chunks: Iterable<Bytes> | AsyncIterable<Bytes>): ReadableStream<Bytes> {
  const iterator = (async function* () {
    yield* chunks;
  })();
  return new ReadableStream({
    async pull(controller) {
      const next = await iterator.next();
      if (next.done) controller.close();
      else controller.enqueue(next.value);
    },
    cancel: async () => void (await iterator.return()),
  });
}

export function once<T>(make: () => Promise<T>): () => Promise<T> {
  let made: Promise<T> | undefined;
  return () => (made ??= make());
}

/** Build a tree from entries and the paths of their folders. A later entry replaces an earlier one, as in tar. */
export function treeOf(name: string, items: Iterable<[folders: string[], entry: FileEntry | Link]>): Folder {
  const children = new Map<Entry, Map<string, Entry>>();
  const makeFolder = (folderName: string): Folder => {
    const entries = new Map<string, Entry>();
    const folder: Folder = { kind: "folder", name: folderName, list: () => Promise.resolve(entries) };
    children.set(folder, entries);
    return folder;
  };
  const root = makeFolder(name);
  for (const [folders, entry] of items) {
    let entries = children.get(root);
    for (const part of folders) {
      const folder = entries?.get(part) ?? makeFolder(part);
      entries?.set(part, folder);
      entries = children.get(folder);
    }
    if (!entries || entries.get(entry.name)?.kind === "folder") {
      throw sourceError(`the path ${[...folders, entry.name].join("/")} uses one name for a file and a folder`);
    }
    entries.set(entry.name, entry);
  }
  return root;
}

/** Return the entry at a path without following links. */
export async function entryAt(root: Folder, path: string[]): Promise<Entry | undefined> {
  let entry: Entry | undefined = root;
  for (const part of path) entry = entry?.kind === "folder" ? (await entry.list()).get(part) : undefined;
  return entry;
}

export async function fileAt(root: Folder, path: string[]): Promise<FileEntry | undefined> {
  const entry = await entryAt(root, path);
  return entry?.kind === "file" ? entry : undefined;
}

/** Resolve a relative path and the links in it. The result is "outside" or "missing" if it has no entry in the tree. */
export async function resolve(root: Folder, from: string[], relative: string) {
  const path = [...from];
  const pending = relative.split("/");
  if (/^(\/|[a-z]:[\\/])/i.test(relative)) return "outside";
  for (let links = 0, part = pending.shift(); part !== undefined; part = pending.shift()) {
    if (part === "" || part === ".") continue;
    if (part === "..") {
      if (path.pop() === undefined) return "outside";
      continue;
    }
    const entry = await entryAt(root, [...path, part]);
    if (!entry || links > DEPTH_MAX) return "missing";
    if (entry.kind === "link") {
      const target = await entry.target();
      if (target.startsWith("/")) return "outside";
      pending.unshift(...target.split("/"));
      links += 1;
    } else path.push(part);
  }
  return { path, entry: (await entryAt(root, path)) as FileEntry | Folder };
}

/** Collect a stream into a Blob, which the browser may keep on disk. Throws `tooLarge` beyond `bytesMax`. */
export async function collect(stream: ReadableStream<Bytes>, bytesMax: number, tooLarge: Error): Promise<Blob> {
  const blobs: Blob[] = [];
  let chunks: Bytes[] = [];
  let size = 0;
  for await (const chunk of chunksOf(stream)) {
    size += chunk.length;
    if (size > bytesMax) throw tooLarge;
    if (chunks.push(chunk) < 256) continue;
    blobs.push(new Blob(chunks));
    chunks = [];
  }
  return new Blob([...blobs, ...chunks]);
}

/** Read a file, or its first `bytesMax` bytes. */
export async function bytesOf(file: FileEntry, bytesMax: number): Promise<Bytes> {
  try {
    const bytes = new Uint8Array(Math.min(await file.size(), bytesMax));
    let size = 0;
    for await (const chunk of chunksOf(await file.read())) {
      bytes.set(chunk.subarray(0, bytes.length - size), size);
      size += chunk.length;
      if (size >= bytesMax) break;
    }
    return bytes;
  } catch (error) {
    throw unreadable(file.name, error);
  }
}

export function unreadable(path: string, cause: unknown) {
  if (cause instanceof FreecloudError) return cause;
  // Browsers report a changed file or damaged data as a TypeError with a text such as "network error".
  const isExplained = cause instanceof Error && cause.name === "Error";
  return sourceError(`cannot read ${path}`, {
    detail: isExplained ? cause.message : "It has changed since you chose the source, or it is damaged or protected.",
    hint: "Choose the source again.",
  });
}

export async function sliceOf(blob: Blob, start: number, end: number): Promise<Bytes> {
  return new Uint8Array(await blob.slice(start, end).arrayBuffer());
}

/** Convert bytes to a string with one character for each byte. */
export function binary(bytes: Uint8Array): string {
  let text = "";
  for (let at = 0; at < bytes.length; at += 8192) text += String.fromCharCode(...bytes.subarray(at, at + 8192));
  return text;
}

/** Convert the result of `binary` to the text that its bytes spell in UTF-8. */
export function readable(bytes: string): string {
  return new TextDecoder().decode(Uint8Array.from(bytes, (char) => char.charCodeAt(0)));
}
