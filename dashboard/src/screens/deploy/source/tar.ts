/** Reading of a tar archive. Source: POSIX.1-2017, "pax Interchange Format", and GNU tar's long names. */

import { BLOCK_BYTES, checksumOf, paddingOf } from "@sdk/source/tar";
import { binary, type Bytes, sourceError, streamOf } from "@sdk/source/tree";

import type { Member } from "./archive";
import { Ranges } from "./ranges";

const EXTENDED_BYTES_MAX = 64 * 1024;
const HEADERS_MAX = 500_000;

export function isTarHeader(block: Bytes): boolean {
  return block.length === BLOCK_BYTES && numberOf(block, 148, 8) === checksumOf(block);
}

export async function tarMembers(tar: Blob): Promise<Member[]> {
  const ranges = new Ranges(tar);
  const members = new Map<string, Member>();
  let extended: Record<string, string> = {};
  for (let at = 0, count = 0; ; count += 1) {
    if (count > HEADERS_MAX) throw sourceError("the archive has too many entries");
    const block = await ranges.bytes(at, BLOCK_BYTES);
    if (block.length < BLOCK_BYTES) throw new Error("It ends too early, so the file may be incomplete.");
    if (block.every((byte) => byte === 0)) return [...members.values()];
    if (!isTarHeader(block)) throw new Error("It has an invalid tar header.");
    const type = textOf(block, 156, 1) || "0";
    const size = "xgLK".includes(type) ? numberOf(block, 124, 12) : Number(extended.size ?? numberOf(block, 124, 12));
    if (!Number.isSafeInteger(size) || size < 0) throw new Error("It has an entry with an invalid size.");
    const start = at + BLOCK_BYTES;
    at = start + size + paddingOf(size);
    if ("xgLK".includes(type)) {
      if (size > EXTENDED_BYTES_MAX) throw new Error("It has an extended header that is too long.");
      extended = { ...extended, ...extendedOf(type, await ranges.bytes(start, size)) };
      continue;
    }
    const read = () => Promise.resolve(streamOf(ranges.pieces(start, size)));
    const member = memberOf(type, block, extended, { size, read }, members);
    if (member) members.set(member.path, member);
    extended = {};
  }
}

function memberOf(
  type: string,
  block: Bytes,
  extended: Record<string, string>,
  content: Pick<Member, "size" | "read">,
  earlier: Map<string, Member>,
): Member | undefined {
  const prefix = textOf(block, 257, 6) === "ustar" ? textOf(block, 345, 155) : "";
  const path = extended.path ?? (prefix && `${prefix}/`) + textOf(block, 0, 100);
  const target = extended.linkpath ?? textOf(block, 157, 100);
  if (type === "5" || path.endsWith("/")) return undefined;
  const original = type === "1" ? earlier.get(target) : undefined;
  if (original) return { ...original, path };
  if (!"027".includes(type) || Object.keys(extended).some((key) => key.startsWith("GNU.sparse."))) {
    return { path, kind: "file", size: 0, read: () => Promise.reject(new Error("It is not a regular file.")) };
  }
  if (type !== "2") return { path, kind: "file", executable: Boolean(numberOf(block, 100, 8) & 0o100), ...content };
  const bytes = new TextEncoder().encode(target);
  return { path, kind: "link", size: bytes.length, read: () => Promise.resolve(streamOf([bytes])) };
}

function extendedOf(type: string, content: Bytes): Record<string, string> {
  if (type === "g") return {};
  if (type !== "x") return { [type === "L" ? "path" : "linkpath"]: textOf(content, 0, content.length) };
  const records: Record<string, string> = {};
  const text = binary(content);
  for (let at = 0; content[at];) {
    const [head, length, key] = /^([1-9]\d*) ([^=]+)=/.exec(text.slice(at)) ?? [];
    if (!head || !key) throw new Error("It has an invalid extended header.");
    records[key] = textOf(content, at + head.length, Number(length) - head.length - 1);
    at += Number(length);
  }
  return records;
}

function textOf(bytes: Bytes, start: number, length: number): string {
  const field = bytes.subarray(start, start + length);
  const end = field.indexOf(0);
  return new TextDecoder().decode(end < 0 ? field : field.subarray(0, end));
}

function numberOf(block: Bytes, start: number, length: number): number {
  return parseInt(textOf(block, start, length).trim() || "0", 8);
}
