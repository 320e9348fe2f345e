/** Decoding of text files in the encodings that editors and shells save, as mesh/text_files.py does. */

import { bytesOf, type FileEntry, sourceError } from "./tree.js";

export const TEXT_BYTES_MAX = 256 * 1024;

export function encodingOf(bytes: Uint8Array): string {
  if (bytes[0] === 0xff && bytes[1] === 0xfe) return "utf-16le";
  return bytes[0] === 0xfe && bytes[1] === 0xff ? "utf-16be" : "utf-8";
}

/** Decode UTF-8, or UTF-16 with a byte order mark, with LF line endings. An error never quotes the content. */
export function decodeText(bytes: Uint8Array, path: string): string {
  const refusal = (detail: string) => sourceError(`cannot read ${path}`, { detail, hint: "Save the file as UTF-8." });
  const encoding = encodingOf(bytes);
  if (["255,254,0,0", "0,0,254,255"].includes(bytes.subarray(0, 4).join())) throw refusal("UTF-32 is not supported.");
  if (encoding === "utf-8" && bytes.subarray(0, 2).includes(0)) {
    throw refusal("The content is binary, or UTF-16 without a byte order mark.");
  }
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes).replace(/\r\n?/g, "\n");
  } catch {
    const [before = ""] = new TextDecoder(encoding).decode(bytes).split("\ufffd", 1);
    throw refusal(`Line ${before.split("\n").length} is not valid ${encoding === "utf-8" ? "UTF-8" : "UTF-16"}.`);
  }
}

export async function readText(file: FileEntry, path = file.name): Promise<string> {
  if ((await file.size()) > TEXT_BYTES_MAX) throw sourceError(`${path} is larger than ${TEXT_BYTES_MAX >> 10} KiB`);
  return decodeText(await bytesOf(file, TEXT_BYTES_MAX), path);
}

/** Read the start of a file that is only searched for patterns, so that any encoding will do. */
export async function skimText(file: FileEntry, bytesMax = TEXT_BYTES_MAX): Promise<string> {
  const bytes = await bytesOf(file, bytesMax);
  return new TextDecoder(encodingOf(bytes)).decode(bytes);
}
