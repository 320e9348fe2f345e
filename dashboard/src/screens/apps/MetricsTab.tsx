import { useState } from "react";

import { MetricChart } from "@/charts/MetricChart";
import type { Mark } from "@/charts/Plot";
import { type Range, RangePicker } from "@/charts/RangePicker";
import { Command } from "@/components/Command";
import { Checkbox } from "@/components/ui/input";
import { command } from "@/lib/command";
import { AutoscalingCard, ScalingChanges, scalingMarks } from "@/screens/apps/autoscaling";
import type { App } from "@sdk/schema";

export function MetricsTab({ app }: { app: App }) {
  const [range, setRange] = useState<Range>("5m");
  const [isByReplica, setByReplica] = useState(false);
  const changes = app.autoscaler?.changes ?? [];
  const shared = { range, marks: [...releaseMarks(app), ...scalingMarks(changes)] };
  const usage = { app: app.name, by: isByReplica ? "replica" : undefined };
  return (
    <>
      {app.autoscale && <AutoscalingCard app={app} settings={app.autoscale} />}
      <div className="flex flex-wrap items-center justify-between gap-x-4 gap-y-2">
        <RangePicker value={range} onChange={setRange} />
        <Checkbox
          label="CPU and memory by replica"
          checked={isByReplica}
          onChange={(event) => setByReplica(event.target.checked)}
        />
      </div>
      <div className="grid gap-4 md:grid-cols-2">
        {app.urls.length > 0 && (
          <>
            <MetricChart
              title="Requests"
              unit="per-second"
              query={{ name: ["requests_per_second"], app: app.name, by: "code" }}
              {...shared}
            />
            <MetricChart
              title="Latency"
              unit="ms"
              query={{ name: ["latency_p50_ms", "latency_p95_ms", "latency_p99_ms"], app: app.name }}
              {...shared}
            />
          </>
        )}
        <MetricChart title="CPU" unit="percent" query={{ name: ["app_cpu_percent"], ...usage }} {...shared} />
        <MetricChart title="Memory" unit="bytes" query={{ name: ["app_memory_bytes"], ...usage }} {...shared} />
      </div>
      {changes.length > 0 && <ScalingChanges changes={changes} />}
      <Command text={command("top")} />
    </>
  );
}

/** Mark each deploy, and the rollback to the current release if there was one. */
function releaseMarks(app: App): Mark[] {
  const mark = (at: string, label: string) => ({ at_s: Date.parse(at) / 1000, label });
  const marks = app.releases.map(({ release, created_at }) => mark(created_at, `Release ${release}`));
  const current = app.releases.find(({ release }) => release === app.release);
  const wasRolledBack = current !== undefined && app.current_since > current.created_at;
  return wasRolledBack ? [...marks, mark(app.current_since, `Back to ${app.release}`)] : marks;
}
