import { useState } from "react";

import { api, call } from "@/api/client";
import { useAction } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { Command } from "@/components/Command";
import { Facts } from "@/components/Page";
import { ProblemAlert } from "@/components/states";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { Field, Input } from "@/components/ui/input";
import { command } from "@/lib/command";
import { formatBytes, plural } from "@/lib/format";
import { folderRoute, isPlainPath, pathError, storageCommand } from "@/screens/files/keys";
import { deleteObject, downloadObject } from "@/screens/files/objects";
import { Preview } from "@/screens/files/Preview";
import { navigate } from "@/shell/route";
import type { Bucket, StoredObject } from "@sdk/schema";

export interface DialogProps {
  bucket: string;
  onClose: () => void;
}

export interface ChangeProps extends DialogProps {
  facts: Bucket | undefined;
  onChanged: () => void;
}

export function afterDeletion(facts: Bucket | undefined): string {
  if (facts?.versioning === "on") return "This bucket keeps old versions, which you can restore under Deleted files.";
  return facts?.old_copies.enabled ? "For 7 days, you can undo this under Deleted files." : "This cannot be undone.";
}

export function DetailsDialog({ bucket, object, onClose }: DialogProps & { object: StoredObject }) {
  const { key, size_bytes: size } = object;
  const download = useAction(() => downloadObject(bucket, key));
  return (
    <Dialog title={key} description={`A file in ${bucket}.`} className="max-w-3xl" onClose={onClose}>
      <Preview bucket={bucket} object={object} />
      <Facts
        items={[
          ["Size", size < 1024 ? formatBytes(size) : `${formatBytes(size)} (${plural(size, "byte")})`],
          ["Type", object.content_type],
          ["Modified", new Date(object.modified_at).toLocaleString()],
          [object.etag.includes("-") ? "ETag" : "MD5", <span className="font-mono text-[13px]">{object.etag}</span>],
        ]}
      />
      <ProblemAlert error={download.error} />
      <Command text={storageCommand(isPlainPath(key) ? "download" : "cat", bucket, key)} />
      <DialogFooter>
        <Button busy={download.busy} onClick={() => void download.run()}>
          Download
        </Button>
      </DialogFooter>
    </Dialog>
  );
}

export function DeleteObjectDialog(props: ChangeProps & { object: StoredObject }) {
  const { bucket, object } = props;
  const perform = async () => {
    await deleteObject(bucket, object.key, object.etag).finally(props.onChanged);
    return `Deleted ${object.key}`;
  };
  return (
    <ActionDialog
      title={`Delete ${object.key}?`}
      description={`Its share links stop working. ${afterDeletion(props.facts)}`}
      command={storageCommand("rm", bucket, object.key)}
      submitLabel="Delete file"
      destructive
      perform={perform}
      onClose={props.onClose}
    />
  );
}

export function VersioningDialog({ bucket, facts, onChanged, onClose }: ChangeProps) {
  const isVersioned = facts?.versioning === "on";
  const versioning = isVersioned ? "off" : "on";
  const perform = async () => {
    await call(api.PATCH("/v1/buckets/{bucket}", { params: { path: { bucket } }, body: { versioning } }));
    onChanged();
    return `Versioning is ${versioning} for ${bucket}`;
  };
  return (
    <ActionDialog
      title={`Turn ${versioning} versioning?`}
      description={
        isVersioned
          ? "Files that you upload from now on get no versions when they are replaced or deleted. Existing versions stay."
          : "Replaced and deleted files are kept until you delete their versions. They count towards the bucket's quota."
      }
      command={command("storage", "versioning", bucket, versioning)}
      submitLabel={`Turn ${versioning}`}
      perform={perform}
      onClose={onClose}
    />
  );
}

export function CopiesDialog(props: DialogProps & { minCopies: number; onChanged: () => void }) {
  const { bucket, onChanged, onClose } = props;
  const allowsOne = props.minCopies === 1;
  const wanted = allowsOne ? 2 : 1;
  const perform = async () => {
    await call(api.PATCH("/v1/buckets/{bucket}", { params: { path: { bucket } }, body: { min_copies: wanted } }));
    onChanged();
    return `${bucket} ${allowsOne ? "needs two copies" : "allows one copy"}`;
  };
  return (
    <ActionDialog
      title={allowsOne ? "Require two copies?" : "Allow one copy?"}
      description={
        allowsOne
          ? "Uploads without room for two copies are refused. Files that have one copy get a second when there is room."
          : "Files still get two or three copies where there is room. A file with one copy is lost if its disk fails."
      }
      command={command("storage", "min-copies", bucket, String(wanted))}
      submitLabel={allowsOne ? "Require two copies" : "Allow one copy"}
      perform={perform}
      onClose={onClose}
    />
  );
}

/** Open a folder that has no files yet. Nothing is stored, because a folder is only a common prefix of keys. */
export function NewFolderDialog({ bucket, folder, onClose }: DialogProps & { folder: string }) {
  const [typed, setTyped] = useState("");
  const name = typed.trim().replace(/\/$/, "");
  const created = `${folder}${name || "NAME"}/`;
  const error = pathError(folder, name);
  return (
    <ActionDialog
      title="New folder"
      description="The folder is kept once you upload a file to it."
      command={storageCommand("sync", bucket, "DIR", `--prefix=${created}`)}
      submitLabel="Open folder"
      canSubmit={name !== "" && !error}
      perform={() => Promise.resolve(navigate(folderRoute(bucket, created)))}
      onClose={onClose}
    >
      <Field label="Name" error={error}>
        <Input value={typed} onChange={(event) => setTyped(event.target.value)} />
      </Field>
    </ActionDialog>
  );
}
