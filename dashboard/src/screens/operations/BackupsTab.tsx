import { DatabaseBackup, Pencil, Play } from "lucide-react";
import { type ReactNode, useEffect, useRef, useState } from "react";
import { toast } from "sonner";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionButton, ActionDialog } from "@/components/actions";
import { Command } from "@/components/Command";
import { Facts } from "@/components/Page";
import { Empty, Loadable } from "@/components/states";
import { Sentence, Sentences, Time } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge } from "@/components/ui/badge";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Progress } from "@/components/ui/progress";
import { command } from "@/lib/command";
import { formatBytes, formatDuration, plural } from "@/lib/format";
import { ArchivesCard, BackUpDialog, useArchives } from "@/screens/operations/Archives";
import { describeRetention, describeTiming, isActive, outcomeOf, stateOf } from "@/screens/operations/backups";
import { ExactTime } from "@/screens/operations/ExactTime";
import { ScheduleDialog } from "@/screens/operations/ScheduleDialog";
import type { BackupSchedule } from "@sdk/schema";

const REFRESH_MS = 1000;
const SET = ["backup", "schedule", "set"];

export function BackupsTab() {
  const state = useQuery("backup-schedule", (signal) => call(api.GET("/v1/backup/schedule", { signal })), {
    refreshMs: REFRESH_MS,
  });
  return (
    <Loadable state={state} rows={6}>
      {({ schedule }) => (schedule ? <Scheduled schedule={schedule} reload={state.reload} /> : <NoSchedule />)}
    </Loadable>
  );
}

interface ScheduleProps {
  schedule: BackupSchedule;
  reload: () => void;
}

function Scheduled(props: ScheduleProps) {
  const archives = useArchives(props.schedule);
  const isMissing = !!archives.error || (!!props.schedule.last_success && archives.data?.total === 0);
  return (
    <>
      <ScheduleCard {...props} isMissing={isMissing} />
      <ArchivesCard schedule={props.schedule} state={archives} />
    </>
  );
}

function NoSchedule() {
  return (
    <Card>
      <Empty
        icon={DatabaseBackup}
        title="No backups are scheduled"
        description="A backup holds all data and secrets, so its destination and passphrase are set only on a node's machine. Run one of these there, for a folder or for an S3 bucket."
      >
        <Command className="w-full" text={command(...SET, "/mnt/backups", "--every", "24h", "--incremental")} />
        <Command className="w-full" text={command(...SET, "s3://BUCKET/PREFIX/", "--every", "24h", "--incremental")} />
      </Empty>
    </Card>
  );
}

function ScheduleCard({ schedule, reload, isMissing }: ScheduleProps & { isMissing: boolean }) {
  const [isAsking, setAsking] = useState(false);
  const [isResuming, setResuming] = useState(false);
  const [isChanging, setChanging] = useState(false);
  const watch = useOutcomeToast(schedule);
  const [label, tone] = stateOf(schedule, isMissing);
  const onStarted = (started: BackupSchedule) => {
    watch(started);
    reload();
  };
  return (
    <Card>
      <CardHeader
        title="Scheduled backups"
        description={
          schedule.incremental
            ? "Encrypted backups of the apps, secrets and all data, which store only what has changed."
            : "One encrypted archive with the apps, secrets and all data."
        }
      >
        <Badge tone={tone} dot>
          {label}
        </Badge>
        <ActionButton scope="admin" size="sm" variant="outline" onClick={() => setChanging(true)}>
          <Pencil /> Change schedule
        </ActionButton>
        <ActionButton
          scope="admin"
          size="sm"
          blockedBy={isActive(schedule) ? "A backup is already running." : undefined}
          onClick={() => (schedule.paused ? setResuming(true) : setAsking(true))}
        >
          <Play /> {schedule.paused ? "Resume" : "Back up now"}
        </ActionButton>
      </CardHeader>
      <CardContent className="grid grid-cols-1 gap-4">
        {isActive(schedule) && <Activity schedule={schedule} />}
        <Problems schedule={schedule} />
        <div className="grid grid-cols-1 gap-3 sm:grid-cols-3">
          <LastSuccess schedule={schedule} />
          <NextRun schedule={schedule} />
          <Timing schedule={schedule} />
        </div>
        <Facts
          items={[
            ["Destination", schedule.location + (schedule.endpoint ? ` at ${schedule.endpoint}` : "")],
            ["Written by", schedule.node ?? "Any always-on node"],
            ["Last verification", <LastVerification key="verification" schedule={schedule} />],
            ["Last failure", <LastFailure key="failure" schedule={schedule} />],
          ]}
        />
      </CardContent>
      <p className="border-t px-4 py-3 text-[13px] text-muted-foreground">
        <Sentence text="To change the destination or the passphrase, run `freecloud backup schedule set` on a node's machine." />
      </p>
      {isResuming && (
        <ActionDialog
          title="Resume the backups?"
          description="Resume only once the original mesh is gone, because both would write to the same destination."
          command={command("backup", "schedule", "resume")}
          submitLabel="Resume"
          perform={async () => {
            await call(api.POST("/v1/backup/schedule/resume"));
            reload();
          }}
          onClose={() => setResuming(false)}
        />
      )}
      {isChanging && <ScheduleDialog schedule={schedule} onChanged={reload} onClose={() => setChanging(false)} />}
      {isAsking && <BackUpDialog schedule={schedule} onStarted={onStarted} onClose={() => setAsking(false)} />}
    </Card>
  );
}

/** Return a function that takes the schedule at the start of a run, and announces the end of that run. */
function useOutcomeToast(schedule: BackupSchedule): (started: BackupSchedule) => void {
  const before = useRef<BackupSchedule>(undefined);
  useEffect(() => {
    const outcome = before.current && outcomeOf(before.current, schedule);
    if (!outcome) return;
    before.current = undefined;
    if (outcome === "failed") toast.error("The backup failed");
    else if (schedule.last_success?.complete) toast.success("The backup succeeded");
    else toast.warning("The backup is incomplete");
  }, [schedule]);
  return (started) => {
    before.current = started;
  };
}

function Activity({ schedule: { running, progress, node, last_success } }: { schedule: BackupSchedule }) {
  const written = progress?.written_bytes ?? 0;
  const expected = last_success?.size_bytes;
  return (
    <div className="grid grid-cols-1 gap-2 rounded-lg border p-3">
      <div className="flex flex-wrap justify-between gap-x-4 wrap-anywhere">
        <p role="status" className="font-medium">
          {running ? `Backing up on ${running.node}` : `Waiting for ${node ?? "a node"} to start the backup`}
        </p>
        {progress && (
          <p className="text-muted-foreground tabular-nums">
            {formatBytes(written)} written{expected && written <= expected ? ` of about ${formatBytes(expected)}` : ""}
          </p>
        )}
      </div>
      {expected && <Progress label="Backup" percent={Math.min(95, (100 * written) / expected)} />}
      {running && (
        <p className="text-[13px] wrap-anywhere text-muted-foreground">
          Started <Time at={running.started_at} />
          {progress?.step && ` · ${progress.step}`}
        </p>
      )}
    </div>
  );
}

function Problems({ schedule: { problem, hint, failures, last_success } }: { schedule: BackupSchedule }) {
  const warnings = last_success?.warnings ?? [];
  return (
    <>
      {problem && (
        <Alert tone={failures > 0 ? "danger" : "warning"} title={<Sentence text={problem} />}>
          {hint && <Sentence text={hint} />}
        </Alert>
      )}
      {warnings.length > 0 && (
        <Alert tone="warning" title={`The last backup had ${plural(warnings.length, "warning")}`}>
          <Sentences texts={warnings} />
        </Alert>
      )}
    </>
  );
}

function LastSuccess({ schedule: { last_success: success } }: { schedule: BackupSchedule }) {
  if (!success) return <Figure name="Last success" value="None yet" />;
  const seconds = (Date.parse(success.ended_at) - Date.parse(success.started_at)) / 1000;
  return (
    <Figure name="Last success" value={<Time at={success.started_at} />}>
      {formatBytes(success.size_bytes)} in {formatDuration(Math.max(1, seconds))}, on {success.node}
      {success.added_bytes !== null && `; added ${formatBytes(success.added_bytes)}`}
    </Figure>
  );
}

function NextRun({ schedule: { next_at, failures, running, node_removed, paused } }: { schedule: BackupSchedule }) {
  if (paused) return <Figure name="Next run" value="Paused after a restore" />;
  if (node_removed) {
    return (
      <Figure name="Next run" value="Never">
        Set the schedule on another node
      </Figure>
    );
  }
  const isThisRun = running && Date.parse(next_at) <= Date.parse(running.started_at);
  return (
    <Figure name={failures > 0 ? "Next attempt" : "Next run"} value={isThisRun ? "Running now" : <Time at={next_at} />}>
      <ExactTime at={next_at} />
    </Figure>
  );
}

function Timing({ schedule }: { schedule: BackupSchedule }) {
  const words = describeTiming(schedule);
  return (
    <Figure name="Schedule" value={words ?? <code className="font-mono">{schedule.cron}</code>}>
      {words ? "Keeps" : `Cron in ${schedule.timezone}, keeps`} {describeRetention(schedule)}
    </Figure>
  );
}

function LastVerification({ schedule: { last_verification: checked } }: { schedule: BackupSchedule }) {
  if (!checked) return "None yet";
  const result = checked.error ? "Failed" : "Passed";
  return (
    <>
      {checked.unfinished ? "Unfinished" : result} <Time at={checked.at} /> on {checked.node}
    </>
  );
}

function LastFailure({ schedule: { last_error: error, problem } }: { schedule: BackupSchedule }) {
  if (!error) return "None";
  return (
    <>
      <Time at={error.at} /> on {error.node}
      {!problem?.includes(error.message) && <Sentence text={`: ${error.message}`} />}
    </>
  );
}

function Figure({ name, value, children }: { name: string; value: ReactNode; children?: ReactNode }) {
  return (
    <div role="group" aria-label={name} className="rounded-lg border px-3 py-2.5 wrap-anywhere">
      <p className="text-[13px] text-muted-foreground">{name}</p>
      <p className="text-lg font-semibold tracking-tight">{value}</p>
      <p className="text-[13px] text-muted-foreground">{children}</p>
    </div>
  );
}
