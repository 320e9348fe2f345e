/** The ways in which a browser hands over a folder or an archive. */

import {
  type Entry,
  type FileEntry,
  fileOf,
  type Folder,
  once,
  sourceError,
  treeOf,
  unreadable,
} from "@sdk/source/tree";

import { openArchive } from "./archive";

export interface Choice {
  /** The name of the folder or the archive. */
  label: string;
  kind: "folder" | "archive";
  open: () => Promise<Folder>;
}

export function archiveChoice(file: File): Choice {
  return { label: file.name, kind: "archive", open: () => openArchive(file) };
}

/**
 * Take the files of an `<input webkitdirectory>`. The browser has listed all of them, but has read none.
 * `showDirectoryPicker` would list on demand, but only Chromium has it, and it refuses some file names there.
 */
export function folderChoice(files: File[]): Choice {
  const label = files[0]?.webkitRelativePath.split("/")[0] ?? "";
  const itemOf = (file: File): [string[], FileEntry] => [
    file.webkitRelativePath.split("/").slice(1, -1),
    fileOf(file.webkitRelativePath.split("/").at(-1) ?? file.name, () => Promise.resolve(file)),
  ];
  const open = () =>
    label ? Promise.resolve(treeOf(label, files.map(itemOf))) : Promise.reject(sourceError("the folder is empty"));
  return { label, kind: "folder", open };
}

/** Take a drop. Call this in the event handler, because the browser empties `transfer` afterwards. */
export function droppedChoice(transfer: DataTransfer): Choice {
  const items = [...transfer.items].filter((item) => item.kind === "file");
  const [entry, file] = [items[0]?.webkitGetAsEntry(), items[0]?.getAsFile()];
  if (items.length === 1 && entry?.isDirectory) {
    return { label: entry.name, kind: "folder", open: () => Promise.resolve(entryOf(entry) as Folder) };
  }
  if (items.length === 1 && file) return archiveChoice(file);
  const error = sourceError("drop one folder or one archive", { hint: "Drop the project's folder, not its files." });
  return { label: "", kind: "folder", open: () => Promise.reject(error) };
}

function entryOf(entry: FileSystemEntry): Entry {
  const { name } = entry;
  if (entry.isFile) return fileOf(name, () => new Promise((...done) => (entry as FileSystemFileEntry).file(...done)));
  return { kind: "folder", name, list: once(() => listDropped(entry as FileSystemDirectoryEntry)) };
}

async function listDropped(folder: FileSystemDirectoryEntry): Promise<Map<string, Entry>> {
  const reader = folder.createReader();
  const entries = new Map<string, Entry>();
  for (;;) {
    const batch = await new Promise<FileSystemEntry[]>((resolve, reject) =>
      reader.readEntries(resolve, (error) => reject(unreadable(folder.fullPath.slice(1), error))),
    );
    if (batch.length === 0) return entries;
    for (const entry of batch) entries.set(entry.name, entryOf(entry));
  }
}
