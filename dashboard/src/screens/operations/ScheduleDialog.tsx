/** The dialog that changes the times and the retention of the backup schedule. */

import { type ChangeEvent, useState } from "react";

import { api, call } from "@/api/client";
import { type Loaded, useQuery } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { Loading } from "@/components/states";
import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Field, Input, Select } from "@/components/ui/input";
import { plural } from "@/lib/format";
import { ExpiringList } from "@/screens/operations/Archives";
import {
  changeCommand,
  changeOf,
  type Count,
  countError,
  COUNTS,
  draftOf,
  type Retention,
  retentionOf,
  type ScheduleDraft,
  UNITS,
} from "@/screens/operations/scheduleDraft";
import type { BackupSchedule, StoredArchives } from "@sdk/schema";

/** A listing starts a process and reaches the destination, so it waits until the typing has paused. */
const TYPING_MS = 400;
const DELETIONS_SHOWN = 10;

const LABELS: Record<Count, string> = {
  keep: "Newest backups",
  keep_daily: "Daily backups",
  keep_weekly: "Weekly backups",
  keep_monthly: "Monthly backups",
};

type Bind = (name: keyof ScheduleDraft) => {
  value: string;
  onChange: (event: ChangeEvent<HTMLInputElement | HTMLSelectElement>) => void;
};

interface ScheduleDialogProps {
  schedule: BackupSchedule;
  onChanged: () => void;
  onClose: () => void;
}

export function ScheduleDialog({ onChanged, onClose, ...props }: ScheduleDialogProps) {
  const [schedule] = useState(props.schedule);
  const [draft, setDraft] = useState(() => draftOf(schedule, Intl.DateTimeFormat().resolvedOptions().timeZone));
  const bind: Bind = (name) => ({
    value: draft[name],
    onChange: (event) => setDraft({ ...draft, [name]: event.target.value }),
  });
  const [change, retention] = [changeOf(draft, schedule), retentionOf(draft, schedule)];
  const isShorter = COUNTS.some((name) => (retention[name] ?? schedule[name]) < schedule[name]);
  const preview = useQuery(isShorter ? JSON.stringify(retention) : null, (signal) => listWith(retention, signal));
  const isPreviewing = isShorter && !preview.data && !preview.error;
  const hasChange = change !== undefined && Object.keys(change).length > 0;
  return (
    <ActionDialog
      title="Change the schedule"
      description="The destination and the passphrase stay as they are."
      command={hasChange ? changeCommand(draft, change) : undefined}
      submitLabel="Save"
      destructive={isShorter && preview.data?.expiring !== 0}
      canSubmit={hasChange && !isPreviewing}
      perform={async () => {
        await call(api.PATCH("/v1/backup/schedule", { body: change ?? {} }));
        onChanged();
        return "The schedule was changed";
      }}
      onClose={onClose}
    >
      <Times kind={draft.kind} bind={bind} />
      <fieldset className="grid grid-cols-2 gap-3">
        <legend className="mb-2 text-muted-foreground">
          Keep the newest backups, and the last one of each of so many days, weeks and months.
        </legend>
        {COUNTS.map((name) => (
          <Field key={name} label={LABELS[name]} error={countError(name, draft[name])}>
            <Input inputMode="numeric" {...bind(name)} />
          </Field>
        ))}
      </fieldset>
      {isShorter && <Preview {...preview} />}
    </ActionDialog>
  );
}

async function listWith(query: Retention, signal: AbortSignal): Promise<StoredArchives> {
  await new Promise((resolve) => setTimeout(resolve, TYPING_MS));
  signal.throwIfAborted();
  return call(api.GET("/v1/backup/schedule/archives", { params: { query }, signal }));
}

function Times({ kind, bind }: { kind: ScheduleDraft["kind"]; bind: Bind }) {
  return (
    <div className="grid grid-cols-2 gap-3">
      <Field label="Back up" className="col-span-2">
        <Select {...bind("kind")}>
          <option value="interval">At an interval</option>
          <option value="daily">Daily at a time</option>
          <option value="cron">By a cron expression</option>
        </Select>
      </Field>
      {kind === "interval" && (
        <>
          <Field label="Every" hint="It counts from the last backup.">
            <Input inputMode="numeric" {...bind("every")} />
          </Field>
          <Field label="Unit">
            <Select {...bind("unit")}>
              {Object.entries(UNITS).map(([unit, { name }]) => (
                <option key={unit} value={unit}>
                  {name}
                </option>
              ))}
            </Select>
          </Field>
        </>
      )}
      {kind === "daily" && (
        <Field label="Time">
          <Input type="time" {...bind("time")} />
        </Field>
      )}
      {kind === "cron" && (
        <Field label="Cron expression">
          <Input className="font-mono" {...bind("cron")} />
        </Field>
      )}
      {kind !== "interval" && (
        <Field label="Time zone">
          <Input placeholder="Europe/Berlin" {...bind("timezone")} />
        </Field>
      )}
    </div>
  );
}

function Preview({ data, error }: Loaded<StoredArchives>) {
  if (error) {
    return (
      <Alert tone="warning" title="The next backup may delete older ones, which cannot be listed now">
        <Sentence text={[error.problem.title, error.problem.detail].filter(Boolean).join(": ")} />
      </Alert>
    );
  }
  if (!data) return <Loading rows={1} />;
  if (data.expiring === 0) return <p>There is still room, so the next backup deletes nothing.</p>;
  return (
    <Alert tone="warning" title={`The next backup will delete ${plural(data.expiring, "older backup")}`}>
      <ExpiringList stored={data} limit={DELETIONS_SHOWN} />
    </Alert>
  );
}
