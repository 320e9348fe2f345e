/** Uploads from local files, and downloads to them. */

import { randomUUID } from "node:crypto";
import { createReadStream } from "node:fs";
import { open, realpath, rename, rm, stat } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import { Readable } from "node:stream";

import type { Source } from "../endpoint.js";
import { reasonOf, usage } from "../errorTree.js";
import type { StoredObject } from "../schema.js";
import { type BucketOptions, type Content, Storage, type UploadOptions } from "../storage.js";

const CHUNK_BYTES = 256 * 1024;

export class FileStorage extends Storage {
  /** Upload content, or the file at a path. */
  override async upload(content: Content | string, options: UploadOptions = {}): Promise<StoredObject> {
    // An error without a listener would end the process. Reading the stream throws it again.
    if (content instanceof Readable) content.on("error", () => {});
    if (typeof content !== "string") return super.upload(content, options);
    return this.put(await fileSource(content), { ...options, key: options.key ?? basename(content) });
  }

  /** Save an object. The file appears, or is replaced, only when the download is complete. */
  async download(key: string, path: string, options?: BucketOptions): Promise<void> {
    const old = await stat(path).catch(() => undefined);
    if (old && !old.isFile()) throw usage(`cannot write ${path}`, { detail: "it is not a regular file" });
    if (old) path = await realpath(path);
    const partial = join(dirname(path), `.freecloud-${randomUUID()}.partial`);
    const file = await open(partial, "wx", old?.mode).catch(failure(`cannot write ${path}`));
    try {
      for await (const chunk of await this.open(key, options)) {
        await file.writeFile(chunk).catch(failure(`cannot write ${path}`));
      }
      await file.sync().catch(failure(`cannot write ${path}`));
      await file.close();
      await rename(partial, path).catch(failure(`cannot write ${path}`));
    } finally {
      await file.close();
      await rm(partial, { force: true });
    }
  }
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
