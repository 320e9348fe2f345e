import { CircleOff, Pencil, ServerOff, Undo2 } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Link, useLocation } from "wouter";

import { MetricChart } from "@/charts/MetricChart";
import { type Range, RangePicker } from "@/charts/RangePicker";
import { ActionButton } from "@/components/actions";
import { Facts, Page } from "@/components/Page";
import { Empty, Loadable } from "@/components/states";
import { ExternalLink } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { formatBytes, plural } from "@/lib/format";
import { useLive } from "@/live/topics";
import { DrainProgress } from "@/screens/nodes/actions/DrainProgress";
import { NodeDialog, NodeMenu, type NodeRequest } from "@/screens/nodes/actions/NodeActions";
import { LabelChips, StateBadges } from "@/screens/nodes/badges";
import { isResponding, lastHeard, roleName } from "@/screens/nodes/describe";
import { NodeDisk } from "@/screens/nodes/NodeDisk";
import { NodeHealth } from "@/screens/nodes/NodeHealth";
import { NodeLoss } from "@/screens/nodes/NodeLoss";
import { NodeReplicas } from "@/screens/nodes/NodeReplicas";
import { NodeSleepCard } from "@/screens/nodes/NodeSleepCard";
import type { Node } from "@sdk/schema";

type OnRequest = (request: NodeRequest) => void;

export function NodeScreen({ params: { name } }: { params: { name: string } }) {
  const state = useLive("nodes");
  const [, navigate] = useLocation();
  // The dialog lives here and not in the details, which disappear while the node is being removed.
  const [request, setRequest] = useState<NodeRequest>();
  const node = state.data?.nodes.find((each) => each.name === name || each.id === name);
  return (
    <Page
      title={node?.name ?? name}
      parent={{ label: "Nodes", href: "/nodes" }}
      badge={node && <Badges node={node} />}
      description={node?.self && "This page is connected to this node."}
      actions={node && <Actions node={node} onRequest={setRequest} />}
    >
      <Loadable state={state} rows={6}>
        {() => (node ? <Details key={node.id} node={node} onRequest={setRequest} /> : <NotFound name={name} />)}
      </Loadable>
      {request && (
        <NodeDialog request={request} onClose={() => setRequest(undefined)} onRemoved={() => navigate("/nodes")} />
      )}
    </Page>
  );
}

function Badges({ node }: { node: Node }) {
  return (
    <>
      <StateBadges node={node} />
      <Badge tone={node.role === "leader" ? "accent" : "neutral"}>{roleName(node)}</Badge>
    </>
  );
}

function Actions({ node, onRequest }: { node: Node; onRequest: OnRequest }) {
  return (
    <>
      <ActionButton
        scope="admin"
        variant="outline"
        onClick={() => onRequest({ node, action: node.draining ? "undrain" : "drain" })}
      >
        {node.draining ? <Undo2 aria-hidden /> : <CircleOff aria-hidden />}
        {node.draining ? "Return to service" : "Drain"}
      </ActionButton>
      <NodeMenu node={node} onRequest={onRequest} outlined />
    </>
  );
}

function NotFound({ name }: { name: string }) {
  return (
    <Card>
      <Empty icon={ServerOff} title={`The mesh has no node named ${name}`} description="It may have been removed.">
        <Link href="/nodes" className="link">
          See all nodes
        </Link>
      </Empty>
    </Card>
  );
}

function Details({ node, onRequest }: { node: Node; onRequest: OnRequest }) {
  const hasProblem = !node.asleep && (!isResponding(node) || !node.direct);
  const health = <NodeHealth node={node} onAction={(action) => onRequest({ node, action })} />;
  return (
    <>
      {node.draining && <DrainProgress node={node} onRemove={() => onRequest({ node, action: "remove" })} />}
      {hasProblem && health}
      {node.sleep && (
        <NodeSleepCard node={node} sleep={node.sleep} onWake={() => onRequest({ node, action: "wake" })} />
      )}
      <div className="grid grid-cols-1 gap-4 md:grid-cols-2">
        <Card>
          <CardHeader title="Membership" />
          <CardContent>
            <Facts items={membershipFacts(node, onRequest)} />
          </CardContent>
        </Card>
        <Card>
          <CardHeader title="Machine" />
          <CardContent>
            <Facts items={machineFacts(node)} />
          </CardContent>
        </Card>
      </div>
      {node.trusted &&
        (node.state === "down" || node.state === "left" ? <NoCharts name={node.name} /> : <Charts name={node.name} />)}
      <NodeReplicas node={node} />
      <NodeLoss name={node.name} />
      {node.trusted && isResponding(node) && <NodeDisk name={node.name} />}
      {!hasProblem && health}
    </>
  );
}

function mono(text: string | null): ReactNode {
  return text ? <span className="font-mono text-[13px]">{text}</span> : null;
}

const ROLES: Record<Node["role"], string> = {
  leader: "Leader; orders all changes",
  voter: "Voter; counts toward the quorum",
  observer: "Observer; has no vote",
  guest: "Untrusted; has only encrypted chunks and the apps that allow it",
};

function membershipFacts(node: Node, onRequest: OnRequest): [string, ReactNode][] {
  const labels = (
    <div className="flex items-start justify-between gap-2">
      {Object.keys(node.labels).length > 0 ? <LabelChips labels={node.labels} /> : "–"}
      <ActionButton
        scope="admin"
        variant="ghost"
        size="sm"
        className="-my-1.5"
        aria-label="Edit labels"
        onClick={() => onRequest({ node, action: "labels" })}
      >
        <Pencil aria-hidden />
        Edit
      </ActionButton>
    </div>
  );
  return [
    ["ID", mono(node.id)],
    ["Role", roleName(node) === "part-time" ? "Part-time; keeps extra copies and may be off" : ROLES[node.role]],
    ["Zone", node.zone || null],
    ["Provider", node.provider || null],
    ["Last heard", lastHeard(node) + (node.direct || node.asleep ? "" : "; only other nodes reach it")],
    ["Takes apps", takesApps(node)],
    ["Labels", labels],
  ];
}

function takesApps(node: Node): string | null {
  if (node.draining) return "No; it is drained";
  if (node.out) return "No; it was down, and its replicas were moved";
  return node.takes_apps === null ? null : node.takes_apps ? "Yes" : "No";
}

function machineFacts(node: Node): [string, ReactNode][] {
  const hardware = [
    node.cpus !== null && plural(node.cpus, "CPU"),
    node.memory_bytes !== null && `${formatBytes(node.memory_bytes)} of memory`,
  ];
  const addresses: [string, ReactNode][] = [
    ["Public URL", node.url && <ExternalLink href={node.url} />],
    ["Mesh address", mono(node.addresses.mesh)],
    ["API address", mono(node.addresses.http)],
    ["App address", mono(node.addresses.ingress)],
  ];
  return [
    ...addresses.filter(([, value]) => Boolean(value)),
    ["Hardware", hardware.filter(Boolean).join(", ") || null],
    ["Free disk", node.disk_free_bytes === null ? null : formatBytes(node.disk_free_bytes)],
    ...hostedFacts(node),
    ["Sandbox", node.sandbox],
    ["Version", node.version],
  ];
}

function hostedFacts({ traffic, standalone }: Node): [string, ReactNode][] {
  const facts: [string, ReactNode][] = [];
  if (traffic) {
    const allowance = traffic.allowance_bytes ? ` of ${formatBytes(traffic.allowance_bytes)}` : "";
    const forecast = traffic.forecast_bytes ? `; ${formatBytes(traffic.forecast_bytes)} by its end` : "";
    facts.push(["Traffic", `${formatBytes(traffic.shared_bytes)}${allowance} this month${forecast}`]);
  }
  if (standalone) facts.push(["Starts from", `Remote ${standalone.remote}; ${standalone.reason || standalone.state}`]);
  return facts;
}

function NoCharts({ name }: { name: string }) {
  return (
    <Card>
      <CardHeader
        title="Metrics"
        description={`Each node stores its own history, so the charts return with ${name}.`}
      />
    </Card>
  );
}

function Charts({ name: node }: { name: string }) {
  const [range, setRange] = useState<Range>("5m");
  return (
    <>
      <div className="mt-2 flex items-center justify-between gap-4">
        <h2 className="text-base font-semibold">Metrics</h2>
        <RangePicker value={range} onChange={setRange} />
      </div>
      <div className="grid grid-cols-1 gap-4 md:grid-cols-2">
        <MetricChart title="CPU" query={{ name: ["node_cpu_percent"], node }} range={range} unit="percent" />
        <MetricChart
          title="Memory"
          query={{ name: ["node_memory_used_bytes", "daemon_memory_bytes"], node }}
          range={range}
          unit="bytes"
        />
        <MetricChart
          title="Requests"
          query={{ name: ["requests_per_second"], node, by: ["code"] }}
          range={range}
          unit="per-second"
        />
        <MetricChart
          title="Disk"
          query={{ name: ["node_disk_used_bytes", "node_data_disk_used_bytes", "file_stored_bytes"], node }}
          range={range}
          unit="bytes"
        />
      </div>
    </>
  );
}
