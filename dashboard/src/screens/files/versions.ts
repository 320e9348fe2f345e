/** Calls that list, restore and delete the versions of objects. */

import { api, call } from "@/api/client";
import { checkKey } from "@/screens/files/keys";
import { changedError } from "@/screens/files/objects";
import { staleParameter } from "@/screens/files/stale";
import type { ObjectVersion, VersionPage } from "@sdk/schema";

export const VERSIONS_PAGE = 100;
const SCAN_PAGE = 1000;
const SCAN_PAGES = 20;
const DELETED_PAGE = 100;
const LAST_CHARACTER = "\u{10ffff}";

export interface DeletedFile {
  key: string;
  /** The delete marker, or else the newest old copy. */
  newest: ObjectVersion;
  /** The last version with content. */
  last: ObjectVersion;
}

function listVersions(
  bucket: string,
  prefix: string,
  after: string,
  limit: number,
  signal?: AbortSignal,
): Promise<VersionPage> {
  return call(
    api.GET("/v1/versions/{bucket}", {
      params: { path: { bucket }, query: { prefix, after, limit, stale: staleParameter() } },
      signal,
    }),
  );
}

/** List one page of an object's versions, newest first. Its key sorts before all others that begin with it. */
export async function versionsOf(
  bucket: string,
  key: string,
  after: string,
  signal: AbortSignal,
): Promise<VersionPage> {
  const page = await listVersions(bucket, key, after, VERSIONS_PAGE, signal);
  const versions = page.versions.filter((version) => version.key === key);
  return { versions, after: versions.length === page.versions.length ? page.after : "" };
}

/**
 * Find a folder's deleted files, and its subfolders that have some, whose names start with `filter`. Each of `rounds`
 * allows 100 more of them, or 20,000 more versions to search.
 */
export async function findDeleted(bucket: string, folder: string, filter: string, rounds: number, signal: AbortSignal) {
  const entries: (DeletedFile | string)[] = [];
  let newest: ObjectVersion | undefined;
  let after = "";
  for (let pages = 0; pages < rounds * SCAN_PAGES; pages++) {
    const page = await listVersions(bucket, folder + filter, after, SCAN_PAGE, signal);
    for (const version of page.versions) {
      const { key } = version;
      if (newest?.key !== key) newest = version;
      if (!isDeleted(newest) || version.size_bytes === null) continue;
      const subfolder = key.slice(0, key.indexOf("/", folder.length) + 1);
      const previous = entries.at(-1);
      if (typeof previous === "object" && previous.key === key) {
        if (version.modified_at > previous.last.modified_at) previous.last = version; // old copies are listed last
      } else if (previous !== subfolder) {
        if (entries.length === rounds * DELETED_PAGE) return { entries, hasMore: true };
        entries.push(subfolder || { key, newest, last: version });
      }
    }
    after = page.after;
    if (!after) break;
    const found = entries.at(-1);
    if (typeof found === "string" && newest?.key.startsWith(found)) after = `0/${found}${LAST_CHARACTER}`;
  }
  return { entries, hasMore: after !== "" };
}

function isDeleted({ old_copy, size_bytes }: ObjectVersion): boolean {
  return old_copy ? old_copy.cause !== "renamed" : size_bytes === null;
}

/** Make an old version current, unless the object's newest version is no longer `newest`. */
export async function restoreVersion(bucket: string, { key, version }: ObjectVersion, newest: ObjectVersion) {
  await checkNewest(bucket, newest);
  await call(api.POST("/v1/versions/{bucket}", { params: { path: { bucket } }, body: { key, version } }));
}

/** Delete a version permanently, unless the object's newest version is no longer `newest`. */
export async function deleteVersion(bucket: string, { key, version }: ObjectVersion, newest: ObjectVersion) {
  checkKey(key);
  await checkNewest(bucket, newest);
  await call(api.DELETE("/v1/buckets/{bucket}/{key}", { params: { path: { bucket, key }, query: { version } } }));
}

/** The routes for versions take no conditions. While versioning is off, every new version has the id "null". */
async function checkNewest(bucket: string, listed: ObjectVersion): Promise<void> {
  const [now] = (await listVersions(bucket, listed.key, "", 1)).versions;
  if (now?.key !== listed.key || now.version !== listed.version || now.etag !== listed.etag) throw changedError();
}
