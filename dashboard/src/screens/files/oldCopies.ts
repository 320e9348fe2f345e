/** Calls that restore files from their old copies, and download and purge those copies. */

import { api, call, lines } from "@/api/client";
import { localError } from "@/api/errors";
import { saveFile } from "@/lib/download";
import { formatBytes, plural } from "@/lib/format";
import { checkKey, nameOf } from "@/screens/files/keys";
import type { ObjectVersion, OldCopiesProgress } from "@sdk/schema";

const DOWNLOAD_BYTES_MAX = 512 * 1024 * 1024;

export function countCopies(count: number): string {
  return plural(count, "old copy", "old copies");
}

async function lastLine(progress: AsyncIterable<OldCopiesProgress>): Promise<OldCopiesProgress> {
  for await (const line of progress) if (line.done) return line;
  throw localError("interrupted", "the node did not finish", { hint: "try again" });
}

/** Bring back the deleted files of a folder, or with "" those of a bucket, even a removed one. */
export function restoreFolder(
  bucket: string,
  folder: string,
  options: { since_s?: number; dry_run?: boolean } = {},
  signal?: AbortSignal,
): Promise<OldCopiesProgress> {
  const body = { path: folder || "/", ...options };
  const request = { params: { path: { bucket } }, body, signal, parseAs: "stream" } as const;
  return lastLine(lines<OldCopiesProgress>(api.POST("/v1/old-copies/{bucket}/restore", request)));
}

export function purgeOldCopies(bucket: string): Promise<OldCopiesProgress> {
  const request = { params: { path: { bucket } }, body: { path: "/" }, parseAs: "stream" } as const;
  return lastLine(lines<OldCopiesProgress>(api.POST("/v1/old-copies/{bucket}/purge", request)));
}

/** Save an old copy. No link may reach one, so the page has to hold its content. */
export async function downloadOldCopy(bucket: string, { key, version, size_bytes }: ObjectVersion): Promise<void> {
  checkKey(key);
  if ((size_bytes ?? 0) > DOWNLOAD_BYTES_MAX) {
    throw localError("files", `the page downloads old copies of up to ${formatBytes(DOWNLOAD_BYTES_MAX)}`, {
      hint: "restore it, or use `freecloud storage cat --version`",
    });
  }
  const request = { params: { path: { bucket, key }, query: { version, download: true } }, parseAs: "blob" } as const;
  const content: Blob | undefined = await call(api.GET("/v1/buckets/{bucket}/{key}", request));
  saveFile(nameOf(key), content ? [content] : []);
}
