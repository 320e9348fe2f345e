import { useEffect, useRef, useState } from "react";

import { ApiError, localError } from "@/api/errors";
import type { StoredObject } from "@/api/schema";
import { ActionDialog } from "@/components/actions";
import { Facts } from "@/components/Page";
import { Button } from "@/components/ui/button";
import { Field, Input } from "@/components/ui/input";
import { formatBytes, plural } from "@/lib/format";
import { folderRoute, keyError, storageCommand } from "@/screens/files/keys";
import { deleteFolder, deleteObject, downloadObject } from "@/screens/files/objects";
import { navigate } from "@/shell/route";

interface DialogProps {
  bucket: string;
  onClose: () => void;
}

interface DeleteProps extends DialogProps {
  isVersioned: boolean;
  onChanged: () => void;
}

const KEPT = "This bucket keeps old versions, which freecloud storage restore can bring back.";

export function DetailsDialog({ bucket, object, onClose }: DialogProps & { object: StoredObject }) {
  const { key, size_bytes: size } = object;
  // `storage download` refuses keys that would not be plain paths.
  const isPlain = key.split("/").every((part) => !["", ".", ".."].includes(part));
  return (
    <ActionDialog
      title={key}
      description={`A file in ${bucket}.`}
      command={storageCommand(isPlain ? "download" : "cat", bucket, key)}
      submitLabel="Download"
      perform={() => downloadObject(bucket, key)}
      onClose={onClose}
    >
      <Facts
        items={[
          ["Size", size < 1024 ? formatBytes(size) : `${formatBytes(size)} (${plural(size, "byte")})`],
          ["Type", object.content_type],
          ["Modified", new Date(object.modified_at).toLocaleString()],
          [object.etag.includes("-") ? "ETag" : "MD5", <span className="font-mono text-[13px]">{object.etag}</span>],
        ]}
      />
    </ActionDialog>
  );
}

export function DeleteObjectDialog(props: DeleteProps & { object: StoredObject }) {
  const { bucket, object } = props;
  const perform = async () => {
    try {
      await deleteObject(bucket, object.key, object.etag);
      return `Deleted ${object.key}`;
    } catch (error) {
      if (!(error instanceof ApiError && error.problem.code === "precondition")) throw error;
      throw localError("precondition", "the file was replaced or deleted after it was listed", {
        hint: "close this dialog and look at the list again",
      });
    } finally {
      props.onChanged();
    }
  };
  return (
    <ActionDialog
      title={`Delete ${object.key}?`}
      description={`Its share links stop working. ${props.isVersioned ? KEPT : "This cannot be undone."}`}
      command={storageCommand("rm", bucket, object.key)}
      submitLabel="Delete file"
      destructive
      perform={perform}
      onClose={props.onClose}
    />
  );
}

export function DeleteFolderDialog(props: DeleteProps & { folder: string }) {
  const { bucket, folder } = props;
  const [deleted, setDeleted] = useState(0);
  const [isRunning, setRunning] = useState(false);
  const controller = useRef<AbortController>();
  useEffect(() => () => controller.current?.abort(), []);
  const perform = async () => {
    const { signal } = (controller.current = new AbortController());
    setRunning(true);
    try {
      await deleteFolder(bucket, folder, () => setDeleted((count) => count + 1), signal);
      return `Deleted ${folder}`;
    } finally {
      setRunning(false);
      props.onChanged();
    }
  };
  return (
    <ActionDialog
      title={`Delete the folder ${folder}?`}
      description={`This deletes every file in it and in its subfolders. ${props.isVersioned ? KEPT : "This cannot be undone."}`}
      command={storageCommand("rm", bucket, folder, "--recursive")}
      submitLabel="Delete folder"
      destructive
      perform={perform}
      onClose={props.onClose}
    >
      {(isRunning || deleted > 0) && (
        <div className="flex min-h-8 items-center justify-between gap-3">
          <p role="status">{plural(deleted, "file")} deleted so far.</p>
          {isRunning && (
            <Button variant="outline" size="sm" onClick={() => controller.current?.abort()}>
              Stop
            </Button>
          )}
        </div>
      )}
    </ActionDialog>
  );
}

/** Open a folder that has no files yet. Nothing is stored, because a folder is only a common prefix of keys. */
export function NewFolderDialog({ bucket, folder, onClose }: DialogProps & { folder: string }) {
  const [typed, setTyped] = useState("");
  const name = typed.trim().replace(/\/$/, "");
  const created = `${folder}${name || "NAME"}/`;
  const hasOddPart = name !== "" && name.split("/").some((part) => ["", ".", ".."].includes(part));
  const detail = keyError(created)?.problem.detail;
  const error = hasOddPart ? "A folder's name cannot be empty, . or .." : detail && `The path is invalid: ${detail}.`;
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
