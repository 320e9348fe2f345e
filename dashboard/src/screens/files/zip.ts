/**
 * Writes a zip archive without compression. It has no Zip64 records, so it holds under 4 GiB and 65,535 files.
 *
 * Source: PKWARE's APPNOTE.TXT, section 4.3.
 */

import { localError } from "@/api/errors";
import { isPlainPath } from "@/screens/files/keys";

const VERSION = 20;
const MADE_ON_UNIX = 3 << 8;
const UTF8_NAMES = 1 << 11;

const CRC_TABLE = Uint32Array.from({ length: 256 }, (_, byte) => {
  for (let bit = 0; bit < 8; bit++) byte = byte & 1 ? 0xedb88320 ^ (byte >>> 1) : byte >>> 1;
  return byte;
});

export class Zip {
  private readonly body: BlobPart[] = [];
  private readonly directory: Blob[] = [];
  /** The bytes before the central directory. */
  size = 0;

  get isEmpty(): boolean {
    return this.directory.length === 0;
  }

  /** Add a file, or a folder if `path` ends with a slash. Throws if it could be unpacked outside the target folder. */
  async add(path: string, content: Blob, modified: Date): Promise<void> {
    if (!isPlainPath(path.replace(/\/$/, "").replaceAll("\\", "/"))) {
      throw localError("key", "its name is not a safe path in an archive", { hint: "download it by itself" });
    }
    const name = new TextEncoder().encode(path);
    const checksum = await crc32(content);
    const common = [
      shorts(VERSION, UTF8_NAMES, 0, ...dosTime(modified)),
      longs(checksum, content.size, content.size),
      shorts(name.length, 0),
    ];
    const mode = path.endsWith("/") ? 0o40755 : 0o100644;
    const place = [shorts(0, 0, 0), longs(mode * 0x10000, this.size)];
    this.directory.push(new Blob([longs(0x02014b50), shorts(MADE_ON_UNIX | VERSION), ...common, ...place, name]));
    const entry = new Blob([longs(0x04034b50), ...common, name, content]);
    this.body.push(entry);
    this.size += entry.size;
  }

  parts(): BlobPart[] {
    const [directory, count] = [new Blob(this.directory), this.directory.length];
    const end = [longs(0x06054b50), shorts(0, 0, count, count), longs(directory.size, this.size), shorts(0)];
    return [...this.body, directory, ...end];
  }
}

async function crc32(content: Blob): Promise<number> {
  const reader = content.stream().getReader();
  let crc = ~0;
  for (let read = await reader.read(); !read.done; read = await reader.read()) {
    const bytes = read.value;
    for (let at = 0; at < bytes.length; at++) crc = (CRC_TABLE[(crc ^ (bytes[at] ?? 0)) & 0xff] ?? 0) ^ (crc >>> 8);
  }
  return ~crc >>> 0;
}

function dosTime(at: Date): [time: number, date: number] {
  return [
    (at.getHours() << 11) | (at.getMinutes() << 5) | (at.getSeconds() >> 1),
    (Math.max(0, at.getFullYear() - 1980) << 9) | ((at.getMonth() + 1) << 5) | at.getDate(),
  ];
}

function shorts(...values: number[]) {
  return new Uint8Array(values.flatMap((value) => [value, value >>> 8]));
}

function longs(...values: number[]) {
  return shorts(...values.flatMap((value) => [value, value >>> 16]));
}
