/** The dialogs that rename, move, download and delete selected files and folders. */

import { useRef, useState } from "react";

import { localError } from "@/api/errors";
import { Field, Input } from "@/components/ui/input";
import { saveFile } from "@/lib/download";
import { formatBytes, plural } from "@/lib/format";
import { type Entry, filesOf, keyOf } from "@/screens/files/batch";
import { BatchDialog } from "@/screens/files/BatchDialog";
import { nameOf, pathError, storageCommand } from "@/screens/files/keys";
import { afterDeletion, type ChangeProps } from "@/screens/files/ObjectDialogs";
import { deleteObject, type OnBytes, readObject, renameObject } from "@/screens/files/objects";
import { Zip } from "@/screens/files/zip";
import type { StoredObject } from "@sdk/schema";

const FILES_MAX = 50_000;
const ZIP_BYTES_MAX = 512 * 1024 * 1024;
const USE_COMMAND = "select fewer, or use the command below";
const RENAMING =
  "No other file is replaced. Share links to the old name stop working, and old versions keep the old name.";

type SelectionProps = ChangeProps & { folder: string; entries: Entry[] };

async function listAll(bucket: string, entries: Entry[], signal: AbortSignal): Promise<StoredObject[]> {
  const files = await filesOf(bucket, entries, FILES_MAX, signal);
  if (files.length <= FILES_MAX) return files;
  throw localError("files", `the selection has more than ${plural(FILES_MAX, "file")}`, { hint: USE_COMMAND });
}

function describe(entries: Entry[]): string {
  const [first] = entries;
  if (first && entries.length === 1) return typeof first === "string" ? `the folder ${first}` : first.key;
  const folders = entries.filter((entry) => typeof entry === "string").length;
  const files = entries.length - folders;
  return [files > 0 && plural(files, "file"), folders > 0 && plural(folders, "folder")].filter(Boolean).join(" and ");
}

export function RenameDialog({
  bucket,
  folder,
  entry,
  onChanged,
  onClose,
}: ChangeProps & { folder: string; entry: Entry }) {
  const old = keyOf(entry);
  const [name, setName] = useState(nameOf(old));
  const isFolder = typeof entry === "string";
  const renamed = folder + name + (isFolder ? "/" : "");
  const isInside = isFolder && renamed !== old && renamed.startsWith(old);
  const error = isInside ? "A folder cannot move into itself." : pathError(folder, name);
  return (
    <BatchDialog
      title={`Rename ${describe([entry])}`}
      description={RENAMING}
      command={storageCommand("mv", bucket, [old, folder + (name === "" || renamed === old ? "NAME" : name)])}
      submitLabel="Rename"
      canSubmit={name !== "" && renamed !== old && !error}
      verb="renamed"
      list={(signal) => listAll(bucket, [entry], signal)}
      act={(file, onBytes) => renameObject(bucket, file, renamed + file.key.slice(old.length), onBytes)}
      onEnded={onChanged}
      onClose={onClose}
    >
      <Field label="New name" error={error}>
        <Input value={name} onChange={(event) => setName(event.target.value)} />
      </Field>
    </BatchDialog>
  );
}

export function MoveDialog({ bucket, folder, entries, onChanged, onClose }: SelectionProps) {
  const [typed, setTyped] = useState(folder);
  const path = typed.replace(/^\/|\/$/g, "");
  const target = path && `${path}/`;
  const isInside = entries.some((entry) => typeof entry === "string" && target.startsWith(entry));
  const error = isInside ? "A folder cannot move into itself." : pathError("", path);
  return (
    <BatchDialog
      title={`Move ${describe(entries)}`}
      description={RENAMING}
      command={storageCommand("mv", bucket, [...entries.map(keyOf), target || "/"])}
      submitLabel="Move"
      canSubmit={target !== folder && !error}
      verb="moved"
      list={(signal) => listAll(bucket, entries, signal)}
      act={(file, onBytes) => renameObject(bucket, file, target + file.key.slice(folder.length), onBytes)}
      onEnded={onChanged}
      onClose={onClose}
    >
      <Field
        label="To folder"
        hint={`A new or existing path, such as photos/2026. Leave it empty for the top of ${bucket}.`}
        error={error}
      >
        <Input value={typed} onChange={(event) => setTyped(event.target.value)} />
      </Field>
    </BatchDialog>
  );
}

export function DeleteManyDialog({ bucket, entries, facts, onChanged, onClose }: SelectionProps) {
  const hasFolder = entries.some((entry) => typeof entry === "string");
  const scope = hasFolder
    ? "A folder is deleted with all its files and subfolders."
    : "Their share links stop working.";
  // `rm --recursive` would also take a folder that has the name of a selected file.
  const remove = (keys: string[], ...flags: string[]) =>
    keys.length > 0 && storageCommand("rm", bucket, keys, ...flags);
  const commands = [
    remove(entries.filter((entry) => typeof entry !== "string").map(keyOf)),
    remove(
      entries.filter((entry) => typeof entry === "string"),
      "--recursive",
    ),
  ];
  return (
    <BatchDialog
      title={`Delete ${describe(entries)}?`}
      description={`${scope} ${afterDeletion(facts)}`}
      command={commands.filter(Boolean).join(" && ")}
      submitLabel={hasFolder && entries.length === 1 ? "Delete folder" : "Delete"}
      destructive
      verb="deleted"
      list={(signal) => listAll(bucket, entries, signal)}
      act={(file) => deleteObject(bucket, file.key, file.etag)}
      onEnded={onChanged}
      onClose={onClose}
    />
  );
}

export function ZipDialog({ bucket, folder, entries, onClose }: SelectionProps) {
  const zip = useRef(new Zip());
  const [first] = entries;
  const fileName = `${nameOf(first && entries.length === 1 ? keyOf(first) : folder) || bucket}.zip`;
  const limit = formatBytes(ZIP_BYTES_MAX);
  const tooLarge = () => localError("files", `the selection is larger than ${limit}`, { hint: USE_COMMAND });
  const list = async (signal: AbortSignal) => {
    const files = await listAll(bucket, entries, signal);
    if (files.reduce((sum, file) => sum + file.size_bytes, 0) > ZIP_BYTES_MAX) throw tooLarge();
    return files;
  };
  const add = async (file: StoredObject, onBytes: OnBytes, signal: AbortSignal) => {
    const { content, isCut } = await readObject(bucket, file, ZIP_BYTES_MAX, signal, true);
    if (isCut || zip.current.size + content.size > ZIP_BYTES_MAX) throw tooLarge();
    await zip.current.add(file.key.slice(folder.length), content, new Date(file.modified_at));
    onBytes(content.size);
  };
  return (
    <BatchDialog
      title={`Download ${describe(entries)}`}
      description={`The browser packs up to ${limit} into ${fileName}.`}
      command={storageCommand("download", bucket, entries.map(keyOf))}
      submitLabel="Download"
      verb="downloaded"
      list={list}
      act={add}
      onEnded={(wasStopped) => !wasStopped && !zip.current.isEmpty && saveFile(fileName, zip.current.parts())}
      onClose={onClose}
    />
  );
}
