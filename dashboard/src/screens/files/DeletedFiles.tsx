import { FileX, FolderX, History, RotateCcw, Trash2 } from "lucide-react";
import { useEffect, useState } from "react";
import { Link } from "wouter";

import { useQuery } from "@/api/hooks";
import { ActionButton, ActionDialog } from "@/components/actions";
import { Empty, Loadable } from "@/components/states";
import { Time } from "@/components/text";
import { Button } from "@/components/ui/button";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { formatBytes } from "@/lib/format";
import { folderRoute, storageCommand } from "@/screens/files/keys";
import type { ObjectAction } from "@/screens/files/ObjectActions";
import { OldCopiesDialog, RestoreFolderDialog } from "@/screens/files/OldCopyDialogs";
import { RowButton } from "@/screens/files/RowButton";
import { type DeletedFile, findDeleted, restoreVersion } from "@/screens/files/versions";
import type { OldCopies } from "@sdk/schema";

interface DeletedFilesProps {
  bucket: string;
  folder: string;
  filter: string;
  /** The list is loaded again when this number changes. */
  changes: number;
  copies: OldCopies | undefined;
  onAct: (action: ObjectAction) => void;
  onChanged: () => void;
}

/** List the deleted files of a folder that can still be restored, and its subfolders that have some. */
export function DeletedFiles({ bucket, folder, filter, changes, copies, onAct, onChanged }: DeletedFilesProps) {
  const [rounds, setRounds] = useState(1);
  const state = useQuery(folder + filter, (signal) => findDeleted(bucket, folder, filter, rounds, signal));
  const { reload } = state;
  useEffect(reload, [reload, changes, rounds]);
  const [chosen, setChosen] = useState<DeletedFile | string>();
  const [isManaging, setManaging] = useState(false);
  const restore = async ({ key, last, newest }: DeletedFile) => {
    await restoreVersion(bucket, last, newest).finally(onChanged);
    return `Restored ${key}`;
  };
  return (
    <>
      <div className="flex justify-end gap-2 px-4 pb-3">
        <ActionButton scope="data" variant="outline" size="sm" disabled={!copies} onClick={() => setManaging(true)}>
          <History /> Old copies
        </ActionButton>
        <ActionButton scope="data" variant="outline" size="sm" onClick={() => setChosen(folder)}>
          <RotateCcw /> Restore this {folder ? "folder" : "bucket"}
        </ActionButton>
      </div>
      <Loadable state={state} rows={5}>
        {({ entries, hasMore }) =>
          entries.length === 0 ? (
            <Empty
              icon={Trash2}
              title={hasMore ? "No deleted files so far" : "No deleted files"}
              description="Files that are deleted here or in a subfolder can be restored for 7 days, or as long as their versions are kept."
            />
          ) : (
            <Table label="Deleted files">
              <TableHeader>
                <TableHead className="w-full">Name</TableHead>
                <TableHead className="text-right max-sm:hidden">Size</TableHead>
                <TableHead className="max-md:hidden">Deleted</TableHead>
                <TableHead>
                  <span className="sr-only">Actions</span>
                </TableHead>
              </TableHeader>
              <TableBody>
                {entries.map((entry) =>
                  typeof entry === "string" ? (
                    <FolderRow
                      key={entry}
                      name={entry.slice(folder.length)}
                      href={`${folderRoute(bucket, entry)}&deleted`}
                      onRestore={() => setChosen(entry)}
                    />
                  ) : (
                    <DeletedRow
                      key={entry.key}
                      file={entry}
                      name={entry.key.slice(folder.length) || "(folder marker)"}
                      onRestore={() => setChosen(entry)}
                      onVersions={() => onAct({ kind: "versions", key: entry.key })}
                    />
                  ),
                )}
              </TableBody>
            </Table>
          )
        }
      </Loadable>
      {state.data?.hasMore && (
        <div className="flex justify-center border-t p-2.5">
          <Button variant="outline" size="sm" onClick={() => setRounds(rounds + 1)}>
            Look for more
          </Button>
        </div>
      )}
      {isManaging && copies && (
        <OldCopiesDialog bucket={bucket} copies={copies} onChanged={onChanged} onClose={() => setManaging(false)} />
      )}
      {typeof chosen === "string" && (
        <RestoreFolderDialog
          bucket={bucket}
          folder={chosen}
          onChanged={onChanged}
          onClose={() => setChosen(undefined)}
        />
      )}
      {typeof chosen === "object" && (
        <ActionDialog
          title={`Restore ${chosen.key}?`}
          description={`It comes back with its content of ${new Date(chosen.last.modified_at).toLocaleString()}.`}
          command={storageCommand("restore", bucket, chosen.key, "--version", chosen.last.version)}
          submitLabel="Restore file"
          perform={() => restore(chosen)}
          onClose={() => setChosen(undefined)}
        />
      )}
    </>
  );
}

function FolderRow({ name, href, onRestore }: { name: string; href: string; onRestore: () => void }) {
  return (
    <TableRow className="hover:bg-muted/50">
      <TableCell>
        <div className="flex items-start gap-2">
          <FolderX className="mt-0.5 size-4 shrink-0 text-muted-foreground" aria-hidden />
          <Link href={href} className="link wrap-anywhere whitespace-pre-wrap">
            <bdi>{name}</bdi>
          </Link>
        </div>
      </TableCell>
      <TableCell className="max-sm:hidden" />
      <TableCell className="max-md:hidden" />
      <TableCell className="whitespace-nowrap">
        <RowButton icon={RotateCcw} verb="Restore" name={name} changes onClick={onRestore} />
      </TableCell>
    </TableRow>
  );
}

function DeletedRow(props: { file: DeletedFile; name: string; onRestore: () => void; onVersions: () => void }) {
  const { file, name } = props;
  return (
    <TableRow className="hover:bg-muted/50">
      <TableCell>
        <div className="flex items-start gap-2">
          <FileX className="mt-0.5 size-4 shrink-0 text-muted-foreground" aria-hidden />
          <bdi className="wrap-anywhere whitespace-pre-wrap">{name}</bdi>
        </div>
      </TableCell>
      <TableCell className="text-right whitespace-nowrap text-muted-foreground max-sm:hidden">
        {formatBytes(file.last.size_bytes ?? 0)}
      </TableCell>
      <TableCell className="text-muted-foreground max-md:hidden">
        <Time at={file.newest.old_copy?.ended_at ?? file.newest.modified_at} />
      </TableCell>
      <TableCell className="text-right whitespace-nowrap">
        <RowButton icon={RotateCcw} verb="Restore" name={name} changes onClick={props.onRestore} />
        <RowButton icon={History} verb="Versions" name={`of ${name}`} onClick={props.onVersions} />
      </TableCell>
    </TableRow>
  );
}
