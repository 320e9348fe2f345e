import { Download, RotateCcw, Trash2 } from "lucide-react";
import { useState } from "react";

import { useAction, useQuery } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { Command } from "@/components/Command";
import { Loadable, ProblemAlert } from "@/components/states";
import { Badge } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { formatBytes } from "@/lib/format";
import { storageCommand } from "@/screens/files/keys";
import type { ChangeProps } from "@/screens/files/ObjectDialogs";
import { downloadObject } from "@/screens/files/objects";
import { downloadOldCopy } from "@/screens/files/oldCopies";
import { RowButton } from "@/screens/files/RowButton";
import { deleteVersion, restoreVersion, versionsOf } from "@/screens/files/versions";
import type { ObjectVersion } from "@sdk/schema";

interface Request {
  verb: "restore" | "delete";
  version: ObjectVersion;
  newest: ObjectVersion;
}

export function VersionsDialog({ objectKey, ...props }: ChangeProps & { objectKey: string }) {
  const { bucket } = props;
  // Each page after the first keeps the newest version that the first one showed.
  const [pages, setPages] = useState<{ after: string; newest: ObjectVersion }[]>([]);
  const after = pages.at(-1)?.after ?? "";
  const state = useQuery(after, (signal) => versionsOf(bucket, objectKey, after, signal));
  const [request, setRequest] = useState<Request>();
  const download = useAction((version: ObjectVersion) =>
    version.old_copy ? downloadOldCopy(bucket, version) : downloadObject(bucket, objectKey, version.version),
  );
  const newest = pages[0]?.newest ?? state.data?.versions[0];
  const next = state.data?.after;
  const onChanged = () => {
    setPages([]);
    state.reload();
    props.onChanged();
  };
  return (
    <Dialog
      title={`Versions of ${objectKey}`}
      description="The newest comes first."
      className="max-w-2xl"
      onClose={props.onClose}
    >
      <Loadable state={state}>
        {({ versions }) =>
          !newest || versions.length === 0 ? (
            <p className="text-muted-foreground">There are no {after && "older "}versions.</p>
          ) : (
            <div className="max-h-[50vh] overflow-y-auto rounded-lg border">
              <Table label="Versions">
                <TableHeader>
                  <TableHead className="w-full">Date</TableHead>
                  <TableHead className="max-sm:hidden">Version</TableHead>
                  <TableHead className="text-right max-sm:hidden">Size</TableHead>
                  <TableHead>
                    <span className="sr-only">Actions</span>
                  </TableHead>
                </TableHeader>
                <TableBody>
                  {versions.map((version) => (
                    <VersionRow
                      key={version.version}
                      version={version}
                      onDownload={() => void download.run(version)}
                      onRequest={(verb) => setRequest({ verb, version, newest })}
                    />
                  ))}
                </TableBody>
              </Table>
            </div>
          )
        }
      </Loadable>
      <ProblemAlert error={download.error} />
      {(next || after) && (
        <DialogFooter>
          <Button variant="outline" size="sm" disabled={!after} onClick={() => setPages(pages.slice(0, -1))}>
            Newer
          </Button>
          <Button
            variant="outline"
            size="sm"
            disabled={!next}
            onClick={() => next && newest && setPages([...pages, { after: next, newest }])}
          >
            Older
          </Button>
        </DialogFooter>
      )}
      <Command text={storageCommand("versions", bucket, objectKey)} />
      {request && (
        <Confirmation {...props} request={request} onChanged={onChanged} onClose={() => setRequest(undefined)} />
      )}
    </Dialog>
  );
}

function VersionRow(props: {
  version: ObjectVersion;
  onDownload: () => void;
  onRequest: (verb: Request["verb"]) => void;
}) {
  const { version: id, size_bytes, is_newest, modified_at, old_copy } = props.version;
  const size = size_bytes === null ? "" : formatBytes(size_bytes);
  const name = `version ${id}`;
  return (
    <TableRow>
      <TableCell>
        <div className="flex flex-wrap items-center gap-x-2">
          {new Date(modified_at).toLocaleString()}
          {size_bytes === null ? <Badge>Deleted</Badge> : is_newest && <Badge tone="success">Current</Badge>}
          {old_copy && <Badge>Kept until {new Date(old_copy.kept_until).toLocaleDateString()}</Badge>}
        </div>
        <div className="text-xs text-muted-foreground sm:hidden">{size}</div>
      </TableCell>
      <TableCell className="font-mono text-xs text-muted-foreground max-sm:hidden">{id}</TableCell>
      <TableCell className="text-right whitespace-nowrap text-muted-foreground max-sm:hidden">{size}</TableCell>
      <TableCell className="text-right whitespace-nowrap">
        {size && !is_newest && (
          <RowButton icon={RotateCcw} verb="Restore" name={name} changes onClick={() => props.onRequest("restore")} />
        )}
        {size && <RowButton icon={Download} verb="Download" name={name} onClick={props.onDownload} />}
        <RowButton icon={Trash2} verb="Delete" name={name} changes onClick={() => props.onRequest("delete")} />
      </TableCell>
    </TableRow>
  );
}

function Confirmation({ bucket, request, onChanged, onClose }: ChangeProps & { request: Request }) {
  const { version, newest } = request;
  const isRestore = request.verb === "restore";
  const perform = async () => {
    await (isRestore ? restoreVersion : deleteVersion)(bucket, version, newest).finally(onChanged);
    return isRestore ? `Restored ${version.key}` : `Deleted a version of ${version.key}`;
  };
  const restoring = "It becomes the file's current content. The content that it replaces is kept too.";
  const deleting = `${version.is_newest ? "The version before it, if there is one, becomes current. " : ""}This cannot be undone.`;
  return (
    <ActionDialog
      title={`${isRestore ? "Restore" : "Delete"} the version of ${new Date(version.modified_at).toLocaleString()}?`}
      description={isRestore ? restoring : deleting}
      command={storageCommand(isRestore ? "restore" : "rm", bucket, version.key, "--version", version.version)}
      submitLabel={isRestore ? "Restore version" : "Delete version"}
      destructive={!isRestore}
      perform={perform}
      onClose={onClose}
    />
  );
}
