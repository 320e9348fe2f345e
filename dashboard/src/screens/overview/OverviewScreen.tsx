import { useState } from "react";

import { MetricChart } from "@/charts/MetricChart";
import { type Range, RangePicker } from "@/charts/RangePicker";
import { Page } from "@/components/Page";
import { Loadable } from "@/components/states";
import { Badge } from "@/components/ui/badge";
import { plural } from "@/lib/format";
import { useLive } from "@/live/topics";
import { AddNodeDialog } from "@/screens/nodes/add/AddNodeDialog";
import { AppReleases, RecentEvents } from "@/screens/overview/Activity";
import { Alerts } from "@/screens/overview/Alerts";
import { FirstSteps } from "@/screens/overview/FirstSteps";
import { ProblemList } from "@/screens/overview/ProblemList";
import { findProblems, type Problem, ungroupedAlerts } from "@/screens/overview/problems";
import { Tiles } from "@/screens/overview/Tiles";
import type { AppSummary, Node, Status } from "@sdk/schema";

/** With more nodes than this, the charts show the mesh's totals and not a line for each node. */
const NODE_LINES_MAX = 6;

interface Mesh {
  status: Status;
  nodes: Node[];
  apps: AppSummary[];
  problems: Problem[];
}

export function OverviewScreen() {
  const state = useMesh();
  const [range, setRange] = useState<Range>("5m");
  const [isAdding, setAdding] = useState(false);
  return (
    <Page
      title="Overview"
      badge={state.data && <Verdict {...state.data} />}
      actions={<RangePicker value={range} onChange={setRange} />}
    >
      <Loadable state={state} rows={8}>
        {({ status, nodes, apps, problems }) => (
          <>
            {status.alerts && <Alerts open={status.alerts} outages={status.outages} />}
            {problems.length > 0 && <ProblemList problems={problems} />}
            {status.quorum.has_quorum && (isAlone(nodes) || apps.length === 0) && (
              <FirstSteps needsNode={isAlone(nodes)} needsApp={apps.length === 0} onAddNode={() => setAdding(true)} />
            )}
            <Tiles status={status} apps={apps} />
            <Charts range={range} byNode={nodes.length <= NODE_LINES_MAX} />
            <div className="grid grid-cols-1 gap-4 md:grid-cols-2">
              <AppReleases apps={apps} />
              <RecentEvents />
            </div>
          </>
        )}
      </Loadable>
      {isAdding && <AddNodeDialog onClose={() => setAdding(false)} />}
    </Page>
  );
}

function useMesh() {
  const status = useLive("status");
  const nodes = useLive("nodes");
  const apps = useLive("apps");
  const data: Mesh | undefined = status.data &&
    nodes.data &&
    apps.data && {
      status: status.data,
      nodes: nodes.data.nodes,
      apps: apps.data.apps,
      problems: findProblems(status.data, nodes.data.nodes, apps.data.apps),
    };
  return { data, error: status.error ?? nodes.error ?? apps.error };
}

function isAlone(nodes: Node[]): boolean {
  return nodes.filter((node) => node.trusted).length === 1;
}

function Verdict({ status, nodes, problems }: Mesh) {
  const outages = status.outages ?? [];
  const alerts = [...outages, ...ungroupedAlerts(status.alerts ?? [], outages)];
  const total = alerts.length + problems.length;
  if (status.quorum.has_quorum && total === 0 && isAlone(nodes)) return <Badge dot>No redundancy</Badge>;
  const isSevere =
    !status.quorum.has_quorum ||
    alerts.some((alert) => alert.severity === "critical") ||
    problems.some((problem) => problem.isSevere);
  const count = total > 0 ? plural(total, "problem") : "No problems";
  return (
    <Badge dot tone={isSevere ? "danger" : total > 0 ? "warning" : "success"}>
      {status.quorum.has_quorum ? count : "No quorum"}
    </Badge>
  );
}

function Charts({ range, byNode }: { range: Range; byNode: boolean }) {
  const by = byNode ? (["node"] as ["node"]) : undefined;
  return (
    <div className="grid grid-cols-1 gap-4 md:grid-cols-2 xl:grid-cols-3">
      <MetricChart
        title="Requests"
        query={{ name: ["requests_per_second"], by: ["code"] }}
        range={range}
        unit="per-second"
      />
      <MetricChart
        title="Latency"
        query={{ name: ["latency_p50_ms", "latency_p95_ms", "latency_p99_ms"] }}
        range={range}
        unit="ms"
      />
      <MetricChart title="CPU" query={{ name: ["node_cpu_percent"], by }} range={range} unit="percent" />
      <MetricChart title="Memory" query={{ name: ["node_memory_used_bytes"], by }} range={range} unit="bytes" />
      <MetricChart
        title="SQL statements"
        query={{ name: ["sql_statements_per_second"] }}
        range={range}
        unit="per-second"
      />
      <MetricChart
        title="File traffic"
        query={{ name: ["file_read_bytes_per_second", "file_written_bytes_per_second"] }}
        range={range}
        unit="bytes/s"
      />
    </div>
  );
}
