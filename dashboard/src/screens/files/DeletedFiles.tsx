import { FileX, History, RotateCcw, Trash2 } from "lucide-react";
import { useEffect, useState } from "react";

import { useQuery } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { Empty, Loadable } from "@/components/states";
import { Time } from "@/components/text";
import { Button } from "@/components/ui/button";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { formatBytes } from "@/lib/format";
import { storageCommand } from "@/screens/files/keys";
import type { ObjectAction } from "@/screens/files/ObjectActions";
import { RowButton } from "@/screens/files/RowButton";
import { type DeletedFile, findDeleted, restoreVersion } from "@/screens/files/versions";

interface DeletedFilesProps {
  bucket: string;
  folder: string;
  filter: string;
  /** The list is loaded again when this number changes. */
  changes: number;
  onAct: (action: ObjectAction) => void;
  onChanged: () => void;
}

/** List the deleted files of a folder and its subfolders that still have a version to restore. */
export function DeletedFiles({ bucket, folder, filter, changes, onAct, onChanged }: DeletedFilesProps) {
  const [rounds, setRounds] = useState(1);
  const state = useQuery(folder + filter, (signal) => findDeleted(bucket, folder + filter, rounds, signal));
  const { reload } = state;
  useEffect(reload, [reload, changes, rounds]);
  const [chosen, setChosen] = useState<DeletedFile>();
  const restore = async ({ key, last, marker }: DeletedFile) => {
    await restoreVersion(bucket, last, marker).finally(onChanged);
    return `Restored ${key}`;
  };
  return (
    <>
      <Loadable state={state} rows={5}>
        {({ files, hasMore }) =>
          files.length === 0 ? (
            <Empty
              icon={Trash2}
              title={hasMore ? "No deleted files so far" : "No deleted files"}
              description="Files that are deleted here or in a subfolder while versioning is on can be restored."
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
                {files.map((file) => (
                  <DeletedRow
                    key={file.key}
                    file={file}
                    name={file.key.slice(folder.length) || "(folder marker)"}
                    onRestore={() => setChosen(file)}
                    onVersions={() => onAct({ kind: "versions", key: file.key })}
                  />
                ))}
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
      {chosen && (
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
        <Time at={file.marker.modified_at} />
      </TableCell>
      <TableCell className="text-right whitespace-nowrap">
        <RowButton icon={RotateCcw} verb="Restore" name={name} changes onClick={props.onRestore} />
        <RowButton icon={History} verb="Versions" name={`of ${name}`} onClick={props.onVersions} />
      </TableCell>
    </TableRow>
  );
}
