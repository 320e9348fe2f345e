/** Reading of a zip's directory. A file is inflated only when it is read. Source: PKWARE's APPNOTE, section 4.3. */

import { binary, type Bytes, sliceOf, sourceError, streamOf } from "@sdk/source/tree";

import type { Member } from "./archive";
import { Ranges } from "./ranges";

const END_BYTES = 22;
const DIRECTORY_BYTES_MAX = 64 * 1024 * 1024;
const STORED_BLOCK_BYTES = 0xffff;
const [STORED, DEFLATED] = [0, 8];
const UNIX_SYSTEMS = [3, 19];

export async function zipMembers(zip: Blob): Promise<Member[]> {
  const directory = await readDirectory(zip);
  const view = new DataView(directory.buffer);
  const ranges = new Ranges(zip);
  const members: Member[] = [];
  for (let at = 0; at < directory.length;) {
    if (view.getUint32(at, true) !== 0x02014b50) throw new Error("Its directory has an invalid entry.");
    const short = (offset: number) => view.getUint16(at + offset, true);
    const long = (offset: number) => view.getUint32(at + offset, true);
    const extraAt = at + 46 + short(28);
    const path = nameOf(directory.subarray(at + 46, extraAt)).replaceAll("\\", "/");
    const [size = 0, packed = 0, start = 0] = widened(view, extraAt, short(30), [long(24), long(20), long(42)]);
    const mode = UNIX_SYSTEMS.includes(short(4) >> 8) ? long(38) >>> 16 : 0;
    if (short(8) & 1) throw sourceError("the archive is encrypted", { hint: "Unpack it and choose the folder." });
    if (![STORED, DEFLATED].includes(short(10))) {
      const hint = "Unpack it and choose the folder.";
      throw sourceError(`${path} uses a compression method other than deflate`, { hint });
    }
    const stored = { start, packed, size, method: short(10), crc: long(16) };
    const kind = (mode & 0o170000) === 0o120000 ? "link" : "file";
    const executable = mode ? Boolean(mode & 0o100) : undefined;
    const read = () => Promise.resolve(streamOf(asGzip(ranges, stored)).pipeThrough(new DecompressionStream("gzip")));
    if (!path.endsWith("/")) members.push({ path, kind, size, executable, read });
    at = extraAt + short(30) + short(32);
  }
  return members;
}

async function readDirectory(zip: Blob): Promise<Bytes> {
  const tail = await sliceOf(zip, Math.max(0, zip.size - 0x10000 - 128), zip.size);
  const text = binary(tail);
  const end = text.lastIndexOf("PK\x05\x06", tail.length - END_BYTES);
  if (end < 0) throw new Error("Its directory is missing, so the file may be incomplete.");
  const view = new DataView(tail.buffer);
  let [size, start] = [view.getUint32(end + 12, true), view.getUint32(end + 16, true)];
  if (end >= 20 && text.startsWith("PK\x06\x07", end - 20)) {
    const at = Number(view.getBigUint64(end - 12, true));
    const record = new DataView((await sliceOf(zip, at, at + 56)).buffer);
    [size, start] = [Number(record.getBigUint64(40, true)), Number(record.getBigUint64(48, true))];
  }
  if (size > DIRECTORY_BYTES_MAX) throw sourceError("the archive has too many entries");
  return sliceOf(zip, start, start + size);
}

/** Replace the values that stand for "see the zip64 field" with that field's. */
function widened(view: DataView, start: number, length: number, values: number[]): number[] {
  for (let at = start; at + 4 <= start + length; at += 4 + view.getUint16(at + 2, true)) {
    if (view.getUint16(at, true) !== 1) continue;
    let next = at - 4;
    return values.map((value) => (value === 0xffffffff ? Number(view.getBigUint64((next += 8), true)) : value));
  }
  return values;
}

const CODE_PAGE_437 =
  "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜ¢£¥₧ƒáíóúñÑªº¿⌐¬½¼¡«»░▒▓│┤╡╢╖╕╣║╗╝╜╛┐└┴┬├─┼╞╟╚╔╩╦╠═╬╧╨╤╥╙╘╒╓╫╪┘┌█▄▌▐▀αßΓπΣσµτΦΘΩδ∞φε∩≡±≥≤⌠⌡÷≈°∙·√ⁿ²■\u00a0";

/** Decode a name. macOS writes UTF-8 without setting the flag for it, and older Windows writes code page 437. */
function nameOf(bytes: Uint8Array): string {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(bytes);
  } catch {
    return Array.from(bytes, (byte) => CODE_PAGE_437[byte - 128] ?? String.fromCharCode(byte)).join("");
  }
}

/** Wrap the data as a gzip stream, so that the browser checks its size and CRC while it inflates. */
async function* asGzip(zip: Ranges, file: Record<"start" | "packed" | "size" | "method" | "crc", number>) {
  const header = new DataView((await zip.bytes(file.start, 30)).buffer);
  const start = file.start + 30 + header.getUint16(26, true) + header.getUint16(28, true);
  yield Uint8Array.of(0x1f, 0x8b, DEFLATED, 0, 0, 0, 0, 0, 0, 0);
  if (file.method === DEFLATED && file.packed > 0) yield* zip.pieces(start, file.packed);
  else {
    for (let at = 0; at <= file.packed; at += STORED_BLOCK_BYTES) {
      const size = Math.min(STORED_BLOCK_BYTES, file.packed - at);
      yield Uint8Array.of(Number(size < STORED_BLOCK_BYTES), size, size >> 8, ~size, ~size >> 8);
      yield* zip.pieces(start + at, size);
    }
  }
  const trailer = new DataView(new ArrayBuffer(8));
  trailer.setUint32(0, file.crc, true);
  trailer.setUint32(4, file.size, true);
  yield new Uint8Array(trailer.buffer);
}
