/** The cards that explain an autoscaled app: its settings, its signals, and each change of its replica count. */

import type { Mark } from "@/charts/Plot";
import { Sentence, Time } from "@/components/text";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Progress } from "@/components/ui/progress";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { formatNumber, plural } from "@/lib/format";
import type { App, AutoscaleChange, AutoscaleSettings, AutoscaleSignal } from "@sdk/schema";

const SIGNALS = [
  { name: "requests", setting: "requests", label: "Requests in flight", unit: "" },
  { name: "cpu", setting: "cpu_percent", label: "CPU", unit: "%" },
  { name: "memory", setting: "memory_percent", label: "Memory", unit: "%" },
] as const;

export function AutoscalingCard({ app, settings }: { app: App; settings: AutoscaleSettings }) {
  const { signals = [], notes = [] } = app.autoscaler ?? {};
  const { min, max, cooldown_s } = settings;
  const cooldown = cooldown_s % 60 ? `${cooldown_s} s` : `${cooldown_s / 60} min`;
  return (
    <Card>
      <CardHeader
        title="Autoscaling"
        description={`${min} to ${plural(max, "replica")}, scaling down after ${cooldown} of lower load. Values are per replica.`}
      />
      <CardContent className="grid gap-3">
        <ul aria-label="Signals" className="grid gap-x-8 gap-y-3 sm:grid-cols-3">
          {SIGNALS.map(({ name, setting, label, unit }) => {
            const target = settings[setting];
            const signal = signals.find((each) => each.name === name);
            return target !== null && <Signal key={name} label={label} unit={unit} target={target} signal={signal} />;
          })}
        </ul>
        {notes.map((note) => (
          <p key={note} className="text-[13px] wrap-anywhere text-muted-foreground first-letter:uppercase">
            <Sentence text={note} />.
          </p>
        ))}
      </CardContent>
    </Card>
  );
}

function Signal(props: { label: string; unit: string; target: number; signal: AutoscaleSignal | undefined }) {
  const { label, unit, target } = props;
  const { value = null, replicas = null } = props.signal ?? {};
  return (
    <li className="grid gap-1 tabular-nums">
      <p className="flex justify-between gap-2">
        {label} <span className="font-medium">{value === null ? "–" : formatNumber(value) + unit}</span>
      </p>
      <Progress
        label={`${label}, as a share of the target`}
        percent={((value ?? 0) / target) * 100}
        barClassName={(value ?? 0) > target ? "bg-warning" : undefined}
      />
      <p className="text-[13px] text-muted-foreground">
        Target {formatNumber(target) + unit} ·{" "}
        {replicas === null ? "not measured" : `recommends ${plural(replicas, "replica")}`}
      </p>
    </li>
  );
}

export function ScalingChanges({ changes }: { changes: AutoscaleChange[] }) {
  return (
    <Card>
      <CardHeader title="Scaling changes" />
      <Table label="Scaling changes">
        <TableHeader>
          <TableHead>Time</TableHead>
          <TableHead>Replicas</TableHead>
          <TableHead className="w-full">Reason</TableHead>
        </TableHeader>
        <TableBody>
          {changes.map(({ at, before, after, reason }, index) => (
            <TableRow key={index}>
              <TableCell className="text-muted-foreground">
                <Time at={at} />
              </TableCell>
              <TableCell className="font-medium whitespace-nowrap">
                {before} to {after}
              </TableCell>
              <TableCell className="wrap-anywhere">
                <Sentence text={reason} />
              </TableCell>
            </TableRow>
          ))}
        </TableBody>
      </Table>
    </Card>
  );
}

export function scalingMarks(changes: AutoscaleChange[]): Mark[] {
  return changes.map(({ at, before, after, reason }) => ({
    at_s: Date.parse(at) / 1000,
    label: `${after > before ? "Up" : "Down"} to ${after}`,
    reason,
  }));
}
