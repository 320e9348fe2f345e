/** The dialogs that restore a folder or a bucket, and that switch and purge a bucket's old copies. */

import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionButton, ActionDialog } from "@/components/actions";
import { ProblemAlert } from "@/components/states";
import { Time } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Field, Select } from "@/components/ui/input";
import { command } from "@/lib/command";
import { formatBytes, plural } from "@/lib/format";
import { storageCommand } from "@/screens/files/keys";
import type { DialogProps } from "@/screens/files/ObjectDialogs";
import { countCopies, purgeOldCopies, restoreFolder } from "@/screens/files/oldCopies";
import type { OldCopies } from "@sdk/schema";

type Props = DialogProps & { onChanged: () => void };

const PERIODS = [
  { hours: 1, name: "hour" },
  { hours: 24, name: "24 hours" },
  { hours: 7 * 24, name: "7 days" },
];

/** Restore a folder, or with "" the whole bucket. */
export function RestoreFolderDialog({ bucket, folder, onChanged, onClose }: Props & { folder: string }) {
  const [hours, setHours] = useState(0);
  const since_s = hours === 0 ? undefined : hours * 3600;
  const plan = useQuery(`${hours}`, (signal) => restoreFolder(bucket, folder, { since_s, dry_run: true }, signal));
  const perform = async () => {
    const { files } = await restoreFolder(bucket, folder, { since_s }).finally(onChanged);
    return `Restored ${plural(files, "file")}`;
  };
  return (
    <ActionDialog
      title={`Restore ${folder || bucket}?`}
      description={
        hours === 0
          ? "Its deleted files come back, also those in subfolders. No present file changes."
          : "Files get the content that they had before. Their present content is kept too, and new files stay."
      }
      command={storageCommand("restore", bucket, folder || "/", ...(hours === 0 ? [] : ["--since", `${hours}h`]))}
      submitLabel={folder ? "Restore folder" : "Restore bucket"}
      perform={perform}
      onClose={onClose}
    >
      <Field label="Undo">
        <Select value={hours} onChange={(event) => setHours(Number(event.target.value))}>
          <option value={0}>All deletions</option>
          {PERIODS.map((period) => (
            <option key={period.hours} value={period.hours}>
              Deletions and replacements of the last {period.name}
            </option>
          ))}
        </Select>
      </Field>
      <ProblemAlert error={plan.error} />
      {!plan.error && (
        <p role="status" className="text-muted-foreground">
          {plan.data
            ? `This restores ${plural(plan.data.files, "file")} (${formatBytes(plan.data.size_bytes)}).`
            : "Counting the files…"}
        </p>
      )}
    </ActionDialog>
  );
}

export function OldCopiesDialog({ copies, ...props }: Props & { copies: OldCopies }) {
  const { bucket, onChanged, onClose } = props;
  const [isPurging, setPurging] = useState(false);
  if (isPurging) return <PurgeDialog {...props} copies={copies} />;
  const state = copies.enabled ? "off" : "on";
  const perform = async () => {
    const body = { keeps_old_copies: !copies.enabled };
    await call(api.PATCH("/v1/buckets/{bucket}", { params: { path: { bucket } }, body }));
    onChanged();
    return `Old copies are ${state} for ${bucket}`;
  };
  return (
    <ActionDialog
      title={`Old copies in ${bucket}`}
      description={
        copies.enabled
          ? "Deleted and replaced files stay for 7 days, unless room is short. They do not count towards the quota."
          : "Old copies are off, so a deletion or a replacement is final unless the bucket keeps versions."
      }
      command={command("storage", "old-copies", bucket, state)}
      submitLabel={`Turn ${state}`}
      destructive={copies.enabled}
      perform={perform}
      onClose={onClose}
    >
      <div className="flex items-center justify-between gap-3">
        <span>
          {countCopies(copies.count)} · {formatBytes(copies.size_bytes)}
        </span>
        <ActionButton scope="data" variant="outline" disabled={copies.count === 0} onClick={() => setPurging(true)}>
          Delete them
        </ActionButton>
      </div>
      {copies.dropped_early_at && (
        <Alert tone="warning">
          Some were deleted early for lack of room, last <Time at={copies.dropped_early_at} />.
        </Alert>
      )}
    </ActionDialog>
  );
}

export function PurgeDialog({ bucket, copies, onChanged, onClose }: Props & { copies: OldCopies }) {
  const perform = async () => {
    const { files } = await purgeOldCopies(bucket).finally(onChanged);
    return `Deleted ${countCopies(files)}`;
  };
  return (
    <ActionDialog
      title={`Delete ${countCopies(copies.count)} in ${bucket}?`}
      description="Its deleted and replaced files can then not be restored, not even by an app's checkpoint. This cannot be undone."
      command={storageCommand("purge-old", bucket, "/")}
      submitLabel="Delete permanently"
      destructive
      perform={perform}
      onClose={onClose}
    />
  );
}
