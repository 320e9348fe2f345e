/** Projects in memory, for tests. */

import { type Bytes, fileOf, type FileEntry, type Folder, type Link, treeOf } from "@sdk/source/tree";

import type { Choice } from "./choice";

export type Files = Record<string, string | Bytes | Blob | { link: string }>;

export function folderOf(files: Files, name = "shop"): Folder {
  const items = Object.entries(files).map(([path, content]): [string[], FileEntry | Link] => {
    const folders = path.split("/");
    const fileName = folders.pop() ?? "";
    if (typeof content === "object" && "link" in content) {
      return [folders, { kind: "link", name: fileName, target: () => Promise.resolve(content.link) }];
    }
    return [folders, fileOf(fileName, () => Promise.resolve(content instanceof Blob ? content : new Blob([content])))];
  });
  return treeOf(name, items);
}

export function choiceOf(files: Files, name = "shop"): Choice {
  return { label: name, kind: "folder", open: () => Promise.resolve(folderOf(files, name)) };
}

export function utf16(text: string): Bytes {
  return new Uint8Array(Buffer.from(`\ufeff${text}`, "utf16le"));
}
