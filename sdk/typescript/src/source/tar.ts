/** Writing of tar headers. Source: POSIX.1-2017, "pax Interchange Format". */

import type { Bytes } from "./tree.js";

export const BLOCK_BYTES = 512;

export function paddingOf(size: number): number {
  return (BLOCK_BYTES - (size % BLOCK_BYTES)) % BLOCK_BYTES;
}

export function checksumOf(block: Bytes): number {
  return block.reduce((sum, byte, index) => sum + (index >= 148 && index < 156 ? 32 : byte), 0);
}

/** Make the header blocks of a file. They hold no owner and no time, so the same files give the same archive. */
export function fileHeader(path: string, size: number, executable: boolean, type = "0"): Bytes[] {
  const header = headerBlock(path, size, executable ? 0o755 : 0o644, type);
  if (/^[ -~]{1,100}$/.test(path)) return [header];
  const rest = new TextEncoder().encode(` path=${path}\n`).length;
  const length = rest + String(rest + String(rest).length).length;
  const record = new Uint8Array(length + paddingOf(length));
  new TextEncoder().encodeInto(`${length} path=${path}\n`, record);
  return [headerBlock("././@PaxHeader", length, 0, "x"), record, header];
}

export function folderHeader(path: string): Bytes[] {
  return fileHeader(path, 0, true, "5");
}

function headerBlock(path: string, size: number, mode: number, type: string): Bytes {
  const block = new Uint8Array(BLOCK_BYTES);
  const put = (at: number, text: string) => new TextEncoder().encodeInto(text, block.subarray(at));
  const octal = (value: number, digits: number) => value.toString(8).padStart(digits, "0");
  put(0, path.replace(/[^ -~]/g, "?").slice(0, 100));
  put(100, [octal(mode, 7), octal(0, 7), octal(0, 7), octal(size, 11), octal(0, 11)].join("\0"));
  put(156, type);
  put(257, "ustar\x0000");
  put(148, `${octal(checksumOf(block), 6)}\0 `);
  return block;
}
