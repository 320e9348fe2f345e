/** Runs one operation on the files of a selection. A failure does not stop the others. */

import { isAbort } from "@/api/client";
import { type ApiError, asApiError } from "@/api/errors";
import { useConnection } from "@/live/connection";
import { listObjects } from "@/screens/files/objects";
import type { StoredObject } from "@sdk/schema";

const AT_ONCE = 4;
const PAGE_SIZE = 1000;

/** A row of a listing: a file, or a folder's prefix. */
export type Entry = StoredObject | string;

export interface Failure {
  key: string;
  error: ApiError;
}

export function keyOf(entry: Entry): string {
  return typeof entry === "string" ? entry : entry.key;
}

/** List the selected files and those in the selected folders. It stops once it has more than `filesMax`. */
export async function filesOf(bucket: string, entries: Entry[], filesMax: number, signal: AbortSignal) {
  const files = entries.filter((entry) => typeof entry !== "string");
  for (const prefix of entries.filter((entry) => typeof entry === "string")) {
    let after = "";
    do {
      if (files.length > filesMax) return files;
      const page = await listObjects(bucket, { prefix, after, limit: PAGE_SIZE }, signal);
      files.push(...page.objects);
      after = page.after;
    } while (after);
  }
  return files;
}

/** Act on four files at a time. After an abort, or while no node is connected, no further file is started. */
export async function tryEach<T extends { key: string }>(
  files: T[],
  act: (file: T) => Promise<void>,
  onFailure: (failure: Failure) => void,
  signal: AbortSignal,
): Promise<void> {
  const queue = files.values();
  const work = async () => {
    for (const file of queue) {
      if (signal.aborted || useConnection.getState().phase === "lost") return;
      try {
        await act(file);
      } catch (error) {
        if (!isAbort(error)) onFailure({ key: file.key, error: asApiError(error) });
      }
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, work));
}
