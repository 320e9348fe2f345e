import { type ReactNode, useState } from "react";
import { toast } from "sonner";

import { asApiError } from "@/api/errors";
import type { Entry } from "@/screens/files/batch";
import { DeleteManyDialog, MoveDialog, RenameDialog, ZipDialog } from "@/screens/files/BatchDialogs";
import { DeleteObjectDialog, DetailsDialog } from "@/screens/files/ObjectDialogs";
import { downloadObject } from "@/screens/files/objects";
import { ShareDialog } from "@/screens/files/ShareDialog";
import { VersionsDialog } from "@/screens/files/VersionsDialog";
import type { Bucket, StoredObject } from "@sdk/schema";

export type ObjectAction =
  | { kind: "details" | "download" | "share" | "delete"; object: StoredObject }
  | { kind: "versions"; key: string }
  | { kind: "rename"; entry: Entry }
  | { kind: "move" | "zip" | "delete-many"; entries: Entry[] };

interface ObjectActionsProps {
  bucket: string;
  folder: string;
  facts: Bucket | undefined;
  onChanged: () => void;
  children: (act: (action: ObjectAction) => void) => ReactNode;
}

/** Perform the actions of a listing's rows. The dialogs live here, because a row can vanish while one is open. */
export function ObjectActions({ bucket, folder, facts, onChanged, children }: ObjectActionsProps) {
  const [open, setOpen] = useState<ObjectAction>();
  const act = (action: ObjectAction) => {
    if (action.kind !== "download") return setOpen(action);
    downloadObject(bucket, action.object.key).catch((failure: unknown) => {
      const { title, detail, hint } = asApiError(failure).problem;
      const description = [title, detail, hint].filter(Boolean).join("; ");
      toast.error(`Cannot download ${action.object.key}`, { description, duration: Infinity, closeButton: true });
    });
  };
  const common = { bucket, onClose: () => setOpen(undefined) };
  const change = { ...common, folder, facts, onChanged };
  return (
    <>
      {children(act)}
      {open?.kind === "details" && <DetailsDialog {...common} object={open.object} />}
      {open?.kind === "share" && <ShareDialog {...common} objectKey={open.object.key} />}
      {open?.kind === "delete" && <DeleteObjectDialog {...change} object={open.object} />}
      {open?.kind === "versions" && <VersionsDialog {...change} objectKey={open.key} />}
      {open?.kind === "rename" && <RenameDialog {...change} entry={open.entry} />}
      {open?.kind === "move" && <MoveDialog {...change} entries={open.entries} />}
      {open?.kind === "zip" && <ZipDialog {...change} entries={open.entries} />}
      {open?.kind === "delete-many" && <DeleteManyDialog {...change} entries={open.entries} />}
    </>
  );
}
