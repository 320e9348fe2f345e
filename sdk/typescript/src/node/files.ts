/** Uploads from local files, and downloads to them. */

import { createHash, randomUUID } from "node:crypto";
import { createReadStream } from "node:fs";
import { open, realpath, rename, rm, stat } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { Readable } from "node:stream";

import type { Source } from "../endpoint.js";
import { localProblem } from "../errors.js";
import { ConflictError, reasonOf, usage } from "../errorTree.js";
import type { StoredObject } from "../schema.js";
import { type BucketOptions, type Content, Storage, type UploadOptions } from "../storage.js";

const CHUNK_BYTES = 256 * 1024;
/** A downloaded file's modification time has this fraction of a second, 1/64, until something writes to the file. */
const DOWNLOADED_NS = 15_625_000n;

export interface DownloadOptions extends BucketOptions {
  /** Also replace a file that is newer than the object, and is not an unedited download. */
  overwrite?: boolean;
}

export class FileStorage extends Storage {
  /** Upload content, or the file at a path. */
  override async upload(content: Content | string, options: UploadOptions = {}): Promise<StoredObject> {
    // An error without a listener would end the process. Reading the stream throws it again.
    if (content instanceof Readable) content.on("error", () => {});
    if (typeof content !== "string") return super.upload(content, options);
    return this.put(await fileSource(content), { ...options, key: options.key ?? basename(content) });
  }

  /** Save an object. The file appears, or is replaced, only when the download is complete. */
  async download(key: string, path: string, { overwrite, ...options }: DownloadOptions = {}): Promise<void> {
    const old = await stat(path).catch(() => undefined);
    if (old && !old.isFile()) throw usage(`cannot write ${path}`, { detail: "it is not a regular file" });
    if (old) path = await realpath(path);
    const partial = join(dirname(path), `.freecloud-${randomUUID()}.partial`);
    const file = await open(partial, "wx", old?.mode).catch(failure(`cannot write ${path}`));
    try {
      const object = await this.open(key, options);
      for await (const chunk of object) {
        await file.writeFile(chunk).catch(failure(`cannot write ${path}`));
      }
      await file.sync().catch(failure(`cannot write ${path}`));
      // On a file system that cannot set times, the file counts as edited.
      await file.utimes(new Date(), Math.floor(Date.now() / 1000) + Number(DOWNLOADED_NS) / 1e9).catch(() => {});
      await file.close();
      if (!overwrite && (await hasNewerWork(path, partial, object.modifiedMs).catch(failure(`cannot read ${path}`)))) {
        const more = { detail: "it is newer than the object", hint: "pass { overwrite: true } to replace it" };
        throw new ConflictError(localProblem("download.newer-file", `kept ${path}`, more));
      }
      await rename(partial, path).catch(failure(`cannot write ${path}`));
    } finally {
      await file.close();
      await rm(partial, { force: true });
    }
  }
}

async function hasNewerWork(path: string, download: string, modifiedMs: number): Promise<boolean> {
  const found = await stat(path, { bigint: true }).catch(() => undefined);
  if (!found?.size || found.mtimeNs % 1_000_000_000n === DOWNLOADED_NS) return false;
  return Number(found.mtimeMs) > modifiedMs && (await digestOf(path)) !== (await digestOf(download));
}

async function digestOf(path: string): Promise<string> {
  const hash = createHash("sha256");
  for await (const chunk of createReadStream(path)) hash.update(chunk as Buffer);
  return hash.digest("hex");
}

function failure(title: string): (error: unknown) => never {
  return (error) => {
    throw usage(title, { detail: reasonOf(error) });
  };
}

async function fileSource(path: string): Promise<Source> {
  const before = await stat(path).catch(failure(`cannot read ${path}`));
  if (!before.isFile()) throw usage(`cannot read ${path}`, { detail: "it is not a regular file" });
  // A file in /proc reports no size, whatever it holds.
  if (before.size === 0) return { isRepeatable: true, open: () => createReadStream(path) };
  async function* chunks() {
    const file = await open(path);
    const buffer = Buffer.allocUnsafe(CHUNK_BYTES);
    try {
      for (let left = before.size; left > 0;) {
        const { bytesRead } = await file.read(buffer, 0, Math.min(left, CHUNK_BYTES));
        left -= bytesRead;
        // The check comes before the last chunk, because the node stores the object as soon as it has that.
        const now = left === 0 ? await file.stat() : before;
        if (bytesRead === 0 || now.size !== before.size || now.mtimeMs !== before.mtimeMs) {
          throw usage(`${path} changed during the upload`);
        }
        yield buffer.subarray(0, bytesRead);
      }
    } finally {
      await file.close();
    }
  }
  return { size: before.size, isRepeatable: true, open: chunks };
}
