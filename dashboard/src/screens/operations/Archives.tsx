/** The archives at the schedule's destination, and the dialog that adds one. */

import { Archive, RefreshCw } from "lucide-react";

import { api, call } from "@/api/client";
import { type Loaded, useQuery } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { Command } from "@/components/Command";
import { Empty, Loadable, Loading } from "@/components/states";
import { Sentence, Time } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { formatBytes, plural } from "@/lib/format";
import { describeRetention, hasPeriods, listCommand } from "@/screens/operations/backups";
import { ExactTime } from "@/screens/operations/ExactTime";
import type { BackupSchedule, StoredArchive, StoredArchives } from "@sdk/schema";

const SOURCES = { schedule: "This schedule", manual: "A command", "other-mesh": "Another mesh" };
const DELETIONS_SHOWN = 3;

/** A listing reaches the destination, so it is repeated only after a run, or a change of the schedule or its problem. */
export function useArchives(schedule: BackupSchedule): Loaded<StoredArchives> {
  const { location, node, last_success, last_error, problem } = schedule;
  const key = JSON.stringify([
    location,
    describeRetention(schedule),
    node,
    last_success?.location,
    last_error?.at,
    problem,
  ]);
  return useQuery(key, (signal) => call(api.GET("/v1/backup/schedule/archives", { signal })));
}

export function ArchivesCard({ schedule, state }: { schedule: BackupSchedule; state: Loaded<StoredArchives> }) {
  const { archives = [], total = 0 } = state.data ?? {};
  return (
    <Card>
      <CardHeader
        title="Archives"
        description={
          total > archives.length
            ? `The newest ${archives.length} of ${plural(total, "archive")} at the destination.`
            : "The backups at the destination, newest first."
        }
      >
        <Button variant="ghost" size="icon" aria-label="List the archives again" onClick={state.reload}>
          <RefreshCw />
        </Button>
      </CardHeader>
      <Loadable state={state}>
        {() =>
          total === 0 ? (
            <Empty icon={Archive} title="No archives yet" description="The first backup will appear here." />
          ) : (
            <Table label="Archives">
              <TableHeader>
                <TableHead>Archive</TableHead>
                <TableHead className="max-sm:hidden">Age</TableHead>
                <TableHead className="max-sm:hidden">Made by</TableHead>
                <TableHead className="text-right">Size</TableHead>
              </TableHeader>
              <TableBody>
                {archives.map((archive) => (
                  <ArchiveRow key={archive.name} archive={archive} />
                ))}
              </TableBody>
            </Table>
          )
        }
      </Loadable>
      <Command text={listCommand(schedule)} className="m-2" />
    </Card>
  );
}

function ArchiveRow({ archive }: { archive: StoredArchive }) {
  const { name, created_at, size_bytes, added_bytes, source, incomplete, expires_next } = archive;
  return (
    <TableRow>
      <TableCell className="py-2">
        <div className="flex flex-wrap items-center gap-x-2 gap-y-1 font-medium">
          {created_at && <ExactTime at={created_at} />}
          {incomplete && <Badge tone="warning">incomplete</Badge>}
          {expires_next && <Badge>next to be deleted</Badge>}
        </div>
        <p className="font-mono text-xs wrap-anywhere text-muted-foreground">{name}</p>
      </TableCell>
      <TableCell className="max-sm:hidden">{created_at ? <Time at={created_at} /> : "–"}</TableCell>
      <TableCell className="whitespace-nowrap max-sm:hidden">{SOURCES[source]}</TableCell>
      <TableCell className="text-right whitespace-nowrap">
        {formatBytes(size_bytes)}
        {typeof added_bytes === "number" && (
          <p className="text-xs text-muted-foreground">added {formatBytes(added_bytes)}</p>
        )}
      </TableCell>
    </TableRow>
  );
}

interface BackUpDialogProps {
  schedule: BackupSchedule;
  onStarted: (schedule: BackupSchedule) => void;
  onClose: () => void;
}

export function BackUpDialog({ schedule, onStarted, onClose }: BackUpDialogProps) {
  const { data, error } = useArchives(schedule);
  const perform = async () => {
    const started = await call(api.POST("/v1/backup/schedule/run"));
    if (started.schedule) onStarted(started.schedule);
  };
  return (
    <ActionDialog
      title="Back up now"
      description={`This writes a new ${schedule.incremental ? "incremental backup" : "archive"} to ${schedule.location}. The mesh keeps serving, and the schedule keeps its times.`}
      command={command("backup", "schedule", "run")}
      submitLabel="Start backup"
      canSubmit={Boolean(data ?? error)}
      perform={perform}
      onClose={onClose}
    >
      {data ? (
        <Deletions stored={data} />
      ) : error ? (
        <Alert tone="warning" title={`This backup may delete archives beyond the newest ${schedule.keep}`}>
          <p>
            <Sentence text={[error.problem.title, error.problem.detail].filter(Boolean).join(": ")} />
          </p>
        </Alert>
      ) : (
        <Loading rows={1} />
      )}
    </ActionDialog>
  );
}

function Deletions({ stored }: { stored: StoredArchives }) {
  const { expiring } = stored;
  const kept = `The schedule keeps ${describeRetention(stored)}, and this one counts.`;
  const oldest = `the oldest ${expiring === 1 ? "archive" : plural(expiring, "archive")}`;
  if (expiring === 0) return <p>{kept} There is still room, so nothing is deleted.</p>;
  return (
    <Alert tone="warning" title={`This deletes ${hasPeriods(stored) ? plural(expiring, "older backup") : oldest}`}>
      <p>{kept} Once it has succeeded, you can no longer go back to:</p>
      <ExpiringList stored={stored} limit={DELETIONS_SHOWN} />
    </Alert>
  );
}

export function ExpiringList({ stored: { archives, expiring }, limit }: { stored: StoredArchives; limit: number }) {
  const shown = archives.filter((archive) => archive.expires_next).slice(0, limit);
  return (
    <ul className="font-medium">
      {shown.map(({ name, created_at }) => (
        <li key={name}>{created_at ? <ExactTime at={created_at} /> : name}</li>
      ))}
      {expiring > shown.length && <li>{plural(expiring - shown.length, "older archive")}</li>}
    </ul>
  );
}
