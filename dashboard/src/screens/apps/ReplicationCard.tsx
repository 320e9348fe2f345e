/** Shows the stores of an app's replicated volumes. */

import { Code, Sentence, Time } from "@/components/text";
import { Badge, type Tone } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { formatBytes } from "@/lib/format";
import { NodeLink } from "@/screens/apps/parts";
import type { KeptStore, VolumeCopy, VolumeReplication } from "@sdk/schema";

const ROLES: Record<VolumeCopy["role"], string> = { primary: "Primary", standby: "Standby", joiner: "Joining" };

const STATES: Record<VolumeCopy["state"], [string, Tone]> = {
  serving: ["Serving", "success"],
  streaming: ["Streaming", "success"],
  copying: ["Copying", "accent"],
  starting: ["Starting", "accent"],
  "handing-over": ["Handing over", "accent"],
  waiting: ["Waiting", "warning"],
  failed: ["Failed", "danger"],
  unreachable: ["Unreachable", "danger"],
};

export function ReplicationCard({ replication }: { replication: VolumeReplication }) {
  const { summary, can_fail_over, copies, disk_bytes } = replication;
  return (
    <Card>
      <CardHeader title="Replication">
        <Badge dot tone={can_fail_over ? "success" : "warning"}>
          {can_fail_over ? "Automatic failover" : "No failover"}
        </Badge>
      </CardHeader>
      <p className="px-4 pb-3 text-[13px] wrap-anywhere text-muted-foreground">
        <Sentence text={summary.charAt(0).toUpperCase() + summary.slice(1)} />. The stores take about{" "}
        {formatBytes(disk_bytes)} together.
      </p>
      <Table label="Stores">
        <TableHeader>
          <TableHead>Node</TableHead>
          <TableHead>Role</TableHead>
          <TableHead>State</TableHead>
          <TableHead className="max-sm:hidden">Behind</TableHead>
          <TableHead className="max-sm:hidden">Round trip</TableHead>
        </TableHeader>
        <TableBody>
          {copies.map((copy) => (
            <CopyRow key={copy.node} copy={copy} />
          ))}
        </TableBody>
      </Table>
    </Card>
  );
}

function CopyRow({ copy: { node, role, state, problem, lag_frames, round_trip_ms } }: { copy: VolumeCopy }) {
  const [label, tone] = STATES[state];
  return (
    <TableRow>
      <TableCell>
        <NodeLink name={node} />
      </TableCell>
      <TableCell>{ROLES[role]}</TableCell>
      <TableCell>
        <Badge dot tone={tone}>
          {label}
        </Badge>
        {problem && <p className="text-[13px] whitespace-normal text-muted-foreground">{problem}</p>}
      </TableCell>
      <TableCell className="max-sm:hidden">
        {lag_frames !== null && `${lag_frames} ${lag_frames === 1 ? "frame" : "frames"}`}
      </TableCell>
      <TableCell className="max-sm:hidden">{round_trip_ms !== null && `${round_trip_ms} ms`}</TableCell>
    </TableRow>
  );
}

export function KeptStoreItem({ store: { app, id, node, since, reason } }: { store: KeptStore }) {
  const commandFor = (verb: string) => command("volumes", verb, app, "--set-aside", id);
  return (
    <p className="border-t px-4 py-3 text-[13px] wrap-anywhere text-muted-foreground">
      {node} keeps a former store, set aside <Time at={since} />, because {reason}. It may hold writes that the volumes
      lack. Download with <Code>{commandFor("export")}</Code>, or delete with <Code>{commandFor("rm")}</Code>.
    </p>
  );
}
