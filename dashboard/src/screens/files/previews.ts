/** Loads the preview of an object: an image, or the beginning of a text. */

import { formatBytes } from "@/lib/format";
import { readObject } from "@/screens/files/objects";
import type { StoredObject } from "@sdk/schema";

const IMAGE_BYTES_MAX = 10 * 1024 * 1024;
export const TEXT_BYTES_MAX = 128 * 1024;

const IMAGE_TYPES = new Map(
  Object.entries({
    avif: "image/avif",
    bmp: "image/bmp",
    gif: "image/gif",
    ico: "image/x-icon",
    jpeg: "image/jpeg",
    jpg: "image/jpeg",
    png: "image/png",
    svg: "image/svg+xml",
    webp: "image/webp",
  }),
);

export type Previewed =
  { kind: "image"; url: string } | { kind: "text"; text: string; isCut: boolean } | { kind: "none"; why: string };

export async function loadPreview(bucket: string, object: StoredObject, signal: AbortSignal): Promise<Previewed> {
  if (object.size_bytes === 0) return { kind: "none", why: "This file is empty." };
  const type = imageType(object);
  if (type) {
    const tooLarge = { kind: "none", why: `Images over ${formatBytes(IMAGE_BYTES_MAX)} have no preview.` } as const;
    if (object.size_bytes > IMAGE_BYTES_MAX) return tooLarge;
    const { content, isCut } = await readObject(bucket, object, IMAGE_BYTES_MAX, signal);
    return isCut ? tooLarge : { kind: "image", url: await dataUrl(new Blob([content], { type })) };
  }
  const { content, isCut } = await readObject(bucket, object, TEXT_BYTES_MAX, signal);
  const text = decodeText(new Uint8Array(await content.arrayBuffer()), isCut);
  return text === undefined
    ? { kind: "none", why: "This kind of file has no preview." }
    : { kind: "text", text, isCut };
}

/** Return the object's image type. Many clients store none, so a generic type defers to the file name. */
export function imageType({ key, content_type }: Pick<StoredObject, "key" | "content_type">): string | undefined {
  const stored = content_type.split(";")[0]?.trim().toLowerCase() ?? "";
  if ([...IMAGE_TYPES.values()].includes(stored)) return stored;
  return stored.startsWith("text/") ? undefined : IMAGE_TYPES.get(/\.(\w+)$/.exec(key)?.[1]?.toLowerCase() ?? "");
}

/** Decode UTF-8, UTF-16 with a byte order mark, or else Windows-1252. Returns undefined for binary data. */
export function decodeText(bytes: Uint8Array, isCut: boolean): string | undefined {
  const mark = ((bytes[0] ?? 0) << 8) | (bytes[1] ?? 0);
  const encoding = mark === 0xfffe ? "utf-16le" : mark === 0xfeff ? "utf-16be" : "utf-8";
  let text: string;
  try {
    // `stream` holds back a character that the cut has split.
    text = new TextDecoder(encoding, { fatal: true }).decode(bytes, { stream: isCut });
  } catch {
    text = new TextDecoder("windows-1252").decode(bytes);
  }
  return [...text].some((char) => char < "\x07" || (char > "\r" && char < "\x1a")) ? undefined : text;
}

/** A blob: URL would give an SVG the page's origin if the user opened it in a tab. A data: URL has no origin. */
function dataUrl(content: Blob): Promise<string> {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result as string);
    reader.onerror = () => reject(reader.error ?? new Error("the browser cannot read the image"));
    reader.readAsDataURL(content);
  });
}
