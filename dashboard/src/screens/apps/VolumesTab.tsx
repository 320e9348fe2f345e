import { Camera, FolderOpen, History } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Facts } from "@/components/Page";
import { Empty, Loadable } from "@/components/states";
import { Code, Sentence, Time } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge, type Tone } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Progress } from "@/components/ui/progress";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { formatBytes, formatDuration } from "@/lib/format";
import { NodeLink } from "@/screens/apps/parts";
import { KeptStoreItem, ReplicationCard } from "@/screens/apps/ReplicationCard";
import { SnapshotFilesDialog } from "@/screens/apps/SnapshotFilesDialog";
import { RestoreDialog, SnapshotDialog } from "@/screens/apps/VolumeDialogs";
import type { App, SetAsideFolder, Volume, VolumeOperation, Volumes, VolumeSnapshot } from "@sdk/schema";

const REFRESH_MS = 2000;
const NEARLY_FULL_PERCENT = 90;

const STATES: Record<Volume["state"], [string, Tone]> = {
  "in-use": ["In use", "success"],
  unused: ["Unused", "neutral"],
  pending: ["Pending", "accent"],
  moving: ["Moving", "accent"],
  restoring: ["Restoring", "accent"],
  importing: ["Importing", "accent"],
  recovering: ["Recovering", "accent"],
  converting: ["Converting", "accent"],
  "node-down": ["Node down", "danger"],
  problem: ["Problem", "danger"],
};

const ACTIONS: Record<VolumeOperation["action"], string> = {
  snapshot: "Saving",
  move: "Moving",
  restore: "Restoring",
  import: "Importing",
  recover: "Recovering",
  convert: "Converting",
};

const PHASES: Record<VolumeOperation["phase"], string> = {
  saving: "It is taking a snapshot.",
  copying: "It is copying the data.",
  stopping: "The app is stopping.",
  finishing: "The app is down until it has finished.",
  starting: "The app is starting.",
  done: "It has finished.",
};

const REASONS: Record<VolumeSnapshot["reason"], string> = {
  schedule: "Scheduled",
  manual: "On request",
  deploy: "Before a deploy",
  restore: "Before a restore or import",
  move: "For a move",
  backup: "For a backup",
  change: "After a change",
  checkpoint: "For a checkpoint",
};

export function VolumesTab({ app: { name, volumes } }: { app: App }) {
  const app = volumes?.[0]?.app ?? name; // a container may mount the volumes of another app
  const [dialog, setDialog] = useState<VolumeSnapshot | "snapshot">();
  const [browsed, setBrowsed] = useState<VolumeSnapshot>();
  const state = useQuery(
    `volumes/${app}`,
    async (signal) => {
      const [listed, { snapshots }] = await Promise.all([
        call(api.GET("/v1/volumes", { params: { query: { app } }, signal })),
        call(api.GET("/v1/volumes/{app}/snapshots", { params: { path: { app } }, signal })),
      ]);
      return { listed, snapshots };
    },
    { refreshMs: REFRESH_MS },
  );
  const close = () => {
    setDialog(undefined);
    state.reload();
  };
  return (
    <>
      <Loadable state={state}>
        {({ listed, snapshots }) => (
          <>
            <VolumesCard listed={listed} />
            {listed.volumes.length > 0 && (
              <SnapshotsCard
                snapshots={snapshots}
                blockedBy={whyBlocked(listed)}
                onOpen={setDialog}
                onBrowse={setBrowsed}
              />
            )}
          </>
        )}
      </Loadable>
      <Command text={command("volumes", "list", app)} />
      {dialog === "snapshot" && <SnapshotDialog app={app} onClose={close} />}
      {typeof dialog === "object" && <RestoreDialog app={app} snapshot={dialog} onClose={close} />}
      {browsed && <SnapshotFilesDialog app={app} snapshot={browsed} onClose={() => setBrowsed(undefined)} />}
    </>
  );
}

/** Return why no snapshot can be taken or restored now. */
export function whyBlocked({ volumes, operations }: Volumes): string | undefined {
  if (operations.length > 0) return "An operation on the volumes is in progress.";
  const placed = volumes.find((volume) => volume.node !== null);
  if (!placed) return "The app has not created its volumes yet.";
  return placed.node_up ? undefined : `${placed.node} holds the volumes, and is not reachable.`;
}

export function VolumesCard({ listed }: { listed: Volumes }) {
  const stranded = listed.volumes.find((volume) => volume.state === "node-down");
  const replication = listed.volumes.find((volume) => volume.replication)?.replication;
  return (
    <>
      {listed.operations.map((operation) => (
        <Alert
          key={operation.id}
          tone="accent"
          title={`${ACTIONS[operation.action]} ${operation.volumes.join(", ")} ${operation.action === "move" ? "to" : "on"} ${operation.node}`}
        >
          Started {operation.automatic && "automatically "}
          <Time at={operation.started_at} />. {PHASES[operation.phase]}
        </Alert>
      ))}
      {stranded && (
        <Alert tone="danger" title={`The app waits for ${stranded.node}`}>
          <Code>{command("volumes", "recover", stranded.app)}</Code> continues on another node,{" "}
          {replication ? "and first says what would be lost" : "without the writes since the last snapshot"}.
        </Alert>
      )}
      <Card>
        <CardHeader
          title="Volumes"
          description={
            replication
              ? "A replicated volume is served by one node, and copied to its standbys."
              : "A volume is on one node. Only its snapshots are replicated."
          }
        />
        <ul aria-label="Volumes">
          {listed.volumes.map((volume) => (
            <VolumeItem key={volume.name} volume={volume} />
          ))}
        </ul>
        {listed.set_aside.map((folder) => (
          <SetAsideItem key={`${folder.name}/${folder.id}`} folder={folder} />
        ))}
        {listed.kept_stores?.map((store) => (
          <KeptStoreItem key={store.id} store={store} />
        ))}
      </Card>
      {replication && <ReplicationCard replication={replication} />}
    </>
  );
}

function SetAsideItem({ folder }: { folder: SetAsideFolder }) {
  const { app, name, id, node, since, expires_at, size_bytes } = folder;
  const commandFor = (verb: string) => command("volumes", verb, `${app}/${name}`, "--set-aside", id);
  return (
    <p className="border-t px-4 py-3 text-[13px] wrap-anywhere text-muted-foreground">
      {expires_at === null ? (
        <>
          {node} keeps a former folder of {name}, set aside <Time at={since} />. It may hold writes that no snapshot
          has.
        </>
      ) : (
        <>
          {node} keeps {formatBytes(size_bytes ?? 0)} that {name} wrote outside volumes, set aside <Time at={since} />.
          They are deleted <Time at={expires_at} />.
        </>
      )}{" "}
      Download with <Code>{commandFor("export")}</Code>, or delete with <Code>{commandFor("rm")}</Code>.
    </p>
  );
}

function VolumeItem({ volume }: { volume: Volume }) {
  const [label, tone] = STATES[volume.state];
  const every = volume.snapshot_every_s;
  return (
    <li className="grid gap-3 border-t px-4 py-3">
      <div className="flex flex-wrap items-center gap-x-2 gap-y-1">
        <h3 className="font-medium">{volume.name}</h3>
        <Badge dot tone={tone}>
          {label}
        </Badge>
        {volume.replication && <Badge tone="neutral">Replicated</Badge>}
        <span className="min-w-0 text-[13px] wrap-anywhere text-muted-foreground">
          <Sentence text={volume.detail} />
        </span>
      </div>
      <Facts
        items={[
          [volume.is_file ? "File" : "Folder", volume.path && <Code>{volume.path}</Code>],
          ["Node", volume.node && <NodeLink name={volume.node} />],
          ["Used", <Usage key="usage" volume={volume} />],
          [
            "Saved",
            volume.saved_at ? (
              <>
                <Time at={volume.saved_at} />, in snapshot {volume.snapshot}
              </>
            ) : (
              "Never"
            ),
          ],
          ["Snapshots", every ? `Every ${formatDuration(every)}, if it has changed` : "Not scheduled"],
        ]}
      />
      {volume.why_not_replicated && (
        <Alert tone="accent" title="This volume is not replicated">
          <Sentence text={volume.why_not_replicated} />
        </Alert>
      )}
    </li>
  );
}

function Usage({ volume: { name, used_bytes, size_bytes } }: { volume: Volume }) {
  if (!size_bytes) return formatBytes(used_bytes);
  const percent = (100 * used_bytes) / size_bytes;
  return (
    <div className="flex flex-wrap items-center gap-x-3 gap-y-1">
      {formatBytes(used_bytes)} of {formatBytes(size_bytes)}
      <Progress
        label={`Use of ${name}`}
        percent={percent}
        className="w-32"
        barClassName={percent >= NEARLY_FULL_PERCENT ? "bg-danger" : undefined}
      />
    </div>
  );
}

interface SnapshotsCardProps {
  snapshots: VolumeSnapshot[];
  blockedBy: string | undefined;
  onOpen: (dialog: VolumeSnapshot | "snapshot") => void;
  onBrowse: (snapshot: VolumeSnapshot) => void;
}

function SnapshotsCard({ snapshots, blockedBy, onOpen, onBrowse }: SnapshotsCardProps) {
  return (
    <Card>
      <CardHeader title="Snapshots" description="Earlier contents of the volumes, in the mesh's file store.">
        <ActionButton scope="deploy" size="sm" blockedBy={blockedBy} onClick={() => onOpen("snapshot")}>
          <Camera /> Take snapshot
        </ActionButton>
      </CardHeader>
      {snapshots.length === 0 ? (
        <Empty
          icon={History}
          title="No snapshots yet"
          description="Until there is one, the data is on one node only."
        />
      ) : (
        <Table label="Snapshots">
          <TableHeader>
            <TableHead>Snapshot</TableHead>
            <TableHead>Taken</TableHead>
            <TableHead className="max-sm:hidden">Reason</TableHead>
            <TableHead className="max-sm:hidden">Contents</TableHead>
            <TableHead>
              <span className="sr-only">Actions</span>
            </TableHead>
          </TableHeader>
          <TableBody>
            {snapshots.map((snapshot) => (
              <TableRow key={snapshot.number}>
                <TableCell className="font-medium">{snapshot.number}</TableCell>
                <TableCell className="text-muted-foreground">
                  <Time at={snapshot.created_at} />
                </TableCell>
                <TableCell className="max-sm:hidden">{REASONS[snapshot.reason]}</TableCell>
                <TableCell className="max-sm:hidden">
                  {snapshot.volumes.map(({ name, size_bytes }) => `${name} (${formatBytes(size_bytes)})`).join(", ")}
                </TableCell>
                <TableCell className="space-x-2 text-right whitespace-nowrap">
                  <ActionButton
                    scope="admin"
                    variant="outline"
                    size="sm"
                    aria-label={`Files of snapshot ${snapshot.number}`}
                    onClick={() => onBrowse(snapshot)}
                  >
                    <FolderOpen className="max-sm:hidden" /> Files
                  </ActionButton>
                  <ActionButton
                    scope="admin"
                    variant="outline"
                    size="sm"
                    blockedBy={blockedBy}
                    aria-label={`Restore snapshot ${snapshot.number}`}
                    onClick={() => onOpen(snapshot)}
                  >
                    <History className="max-sm:hidden" /> Restore
                  </ActionButton>
                </TableCell>
              </TableRow>
            ))}
          </TableBody>
        </Table>
      )}
    </Card>
  );
}
