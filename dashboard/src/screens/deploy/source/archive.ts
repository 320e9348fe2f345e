/** Opening of a .zip, .tar or .tar.gz as a tree of files. */

import { ApiError } from "@/api/errors";
import { BLOCK_BYTES } from "@sdk/source/tar";
import { skimText } from "@sdk/source/text";
import {
  type Bytes,
  collect,
  type FileEntry,
  type Folder,
  type Link,
  sliceOf,
  sourceError,
  treeOf,
} from "@sdk/source/tree";

import { isTarHeader, tarMembers } from "./tar";
import { zipMembers } from "./zip";

/** A file or a symbolic link in an archive. The content of a link is its target. */
export interface Member {
  path: string;
  kind: "file" | "link";
  size: number;
  executable?: boolean;
  read: () => Promise<ReadableStream<Bytes>>;
}

const INFLATED_BYTES_MAX = 1280 * 1024 * 1024; // the largest source and its headers
const PADDING_BYTES_MAX = 10_240;
const MACOS_METADATA = /(^|\/)(__MACOSX\/|(\._[^/]*|\.DS_Store)$)/;

/** Open an archive. If it holds a single folder, as GitHub's downloads do, that folder is the project. */
export async function openArchive(file: File): Promise<Folder> {
  const members = (await membersOf(file)).filter((member) => !MACOS_METADATA.test(member.path));
  const root = treeOf(file.name.replace(/( \(\d+\))?(\.tar)?( \(\d+\))?\.\w+$/i, ""), members.map(itemOf));
  const [only, ...others] = (await root.list()).values();
  const top = only?.kind === "folder" && others.length === 0 ? only : root;
  return { ...top, name: top.name.replace(/(?<=.)-(main|master)$/, "") };
}

async function membersOf(file: File): Promise<Member[]> {
  try {
    const start = await sliceOf(file, 0, BLOCK_BYTES);
    if (isTarHeader(start)) return await tarMembers(file);
    if (start[0] === 0x50 && start[1] === 0x4b) return await zipMembers(file);
    if (start[0] === 0x1f && start[1] === 0x8b) return await tarMembers(await gunzip(file));
  } catch (error) {
    if (error instanceof ApiError) throw error;
    const detail = error instanceof RangeError ? "It is damaged." : (error as Error).message;
    throw sourceError(`cannot read the archive ${file.name}`, { detail, hint: "Download or create it again." });
  }
  throw sourceError(`${file.name} is not a .zip, .tar or .tar.gz archive`, {
    hint: "Choose the project's folder, or an archive of it.",
  });
}

/**
 * Inflate a gzip file. The tar of macOS pads piped output with zeros, which browsers refuse. The real end is a size
 * field of which up to three bytes may be zero too, so each possible end is tried.
 */
async function gunzip(file: Blob): Promise<Blob> {
  const tooLarge = sourceError("the archive unpacks to more than 1 GiB", {
    hint: "Unpack it and choose the folder, so that ignored files are not read.",
  });
  const tailAt = Math.max(0, file.size - PADDING_BYTES_MAX - 4);
  const nonZeroEnd = tailAt + (await sliceOf(file, tailAt, file.size)).findLastIndex(Boolean) + 1;
  for (let end = Math.min(file.size, nonZeroEnd + 3); ; end -= 1) {
    try {
      const stream = file.slice(0, end).stream();
      return await collect(stream.pipeThrough(new DecompressionStream("gzip")), INFLATED_BYTES_MAX, tooLarge);
    } catch (error) {
      if (error === tooLarge) throw error;
      if (end <= nonZeroEnd) throw new Error("Its compressed data is damaged or incomplete.", { cause: error });
    }
  }
}

function itemOf({ path, kind, size, executable, read }: Member): [string[], FileEntry | Link] {
  const parts = path.split("/").filter((part) => part !== "" && part !== ".");
  const name = parts.at(-1);
  if (name === undefined || path.startsWith("/") || parts.includes("..")) {
    throw sourceError(`invalid path ${path.slice(0, 200)} in the archive`, {
      detail: "Paths must be relative and stay within the archive.",
    });
  }
  const file: FileEntry = { kind: "file", name, executable, size: () => Promise.resolve(size), read };
  return [parts.slice(0, -1), kind === "file" ? file : { kind, name, target: () => skimText(file, 4096) }];
}
