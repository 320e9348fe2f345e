import { ArrowDown, ArrowUp, SearchX } from "lucide-react";
import { memo, useState } from "react";
import { Link } from "wouter";

import { Empty, ProblemAlert } from "@/components/states";
import { Button } from "@/components/ui/button";
import { Card, CardHeader } from "@/components/ui/card";
import { Input, Select } from "@/components/ui/input";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { cn } from "@/lib/cn";
import { formatBytes, plural } from "@/lib/format";
import { NodeMenu, type NodeRequest } from "@/screens/nodes/actions/NodeActions";
import { LabelChips, StateBadges } from "@/screens/nodes/badges";
import { compareNames, isResponding, lastHeard, matchesSearch, roleName, stateName } from "@/screens/nodes/describe";
import { type Usage, useUsage } from "@/screens/nodes/usage";
import type { Node } from "@sdk/schema";

const FILTERS: Record<string, { label: string; keeps: (node: Node) => boolean }> = {
  all: { label: "All nodes", keeps: () => true },
  responding: { label: "Responding", keeps: isResponding },
  silent: { label: "Not responding", keeps: (node) => !isResponding(node) && !node.asleep },
  asleep: { label: "Asleep", keeps: (node) => node.asleep },
  draining: { label: "Draining", keeps: (node) => node.draining },
  indirect: { label: "Indirect", keeps: (node) => !node.direct },
  voters: { label: "Voters", keeps: (node) => node.role === "leader" || node.role === "voter" },
  untrusted: { label: "Untrusted", keeps: (node) => !node.trusted },
};

type SortKey = (node: Node, usage: Usage | undefined) => string | number;

const HIDDEN = { small: "max-sm:hidden", medium: "max-md:hidden", large: "max-xl:hidden" };
const COLUMNS: { title: string; className?: string; key?: SortKey }[] = [
  { title: "Name", key: (node) => node.name },
  { title: "State", key: stateName },
  { title: "Role", className: HIDDEN.small, key: roleName },
  { title: "Zone", className: HIDDEN.medium, key: (node) => node.zone },
  { title: "Labels", className: HIDDEN.large },
  { title: "Replicas", className: HIDDEN.small, key: (node) => node.replicas },
  { title: "CPU", className: HIDDEN.medium, key: (_, usage) => usage?.cpuPercent ?? -1 },
  { title: "Memory", className: HIDDEN.medium, key: (_, usage) => memoryPercent(usage) ?? -1 },
  { title: "Last heard", className: HIDDEN.small },
];

export function NodeList({ nodes, onRequest }: { nodes: Node[]; onRequest: (request: NodeRequest) => void }) {
  const [search, setSearch] = useState("");
  const [filter, setFilter] = useState("all");
  const [sort, setSort] = useState({ column: 0, descending: false });
  const { usage, error } = useUsage(nodes.length);

  const keyOf = (node: Node) => COLUMNS[sort.column]?.key?.(node, usage.get(node.name)) ?? "";
  const shown = nodes
    .filter((node) => FILTERS[filter]?.keeps(node) && matchesSearch(node, search))
    .sort((a, b) => compareKeys(keyOf(a), keyOf(b)) * (sort.descending ? -1 : 1) || compareNames(a.name, b.name));
  const clear = () => {
    setSearch("");
    setFilter("all");
  };

  return (
    <Card>
      <CardHeader title={(shown.length < nodes.length ? `${shown.length} of ` : "") + plural(nodes.length, "node")}>
        <div className="flex gap-2">
          <Input
            type="search"
            aria-label="Search nodes"
            placeholder="Name, zone, label"
            className="sm:w-56"
            value={search}
            onChange={(event) => setSearch(event.target.value)}
          />
          <Select
            aria-label="Show"
            className="w-32 shrink-0 sm:w-auto"
            value={filter}
            onChange={(event) => setFilter(event.target.value)}
          >
            {Object.entries(FILTERS).map(([value, { label }]) => (
              <option key={value} value={value}>
                {label}
              </option>
            ))}
          </Select>
        </div>
      </CardHeader>
      <ProblemAlert error={error} className="mx-4 mb-3" />
      {shown.length === 0 ? (
        <Empty icon={SearchX} title="No node matches">
          <Button variant="outline" onClick={clear}>
            Clear filters
          </Button>
        </Empty>
      ) : (
        <Table label="Nodes">
          <TableHeader>
            {COLUMNS.map((column, index) => (
              <ColumnHead
                key={column.title}
                title={column.title}
                className={column.className}
                order={sort.column === index ? (sort.descending ? "descending" : "ascending") : undefined}
                onSort={
                  column.key &&
                  (() => setSort({ column: index, descending: sort.column === index && !sort.descending }))
                }
              />
            ))}
            <TableHead className="w-12">
              <span className="sr-only">Actions</span>
            </TableHead>
          </TableHeader>
          <TableBody>
            {shown.map((node) => (
              <NodeRow key={node.id} node={node} usage={usage.get(node.name)} onRequest={onRequest} />
            ))}
          </TableBody>
        </Table>
      )}
    </Card>
  );
}

function compareKeys(a: string | number, b: string | number): number {
  return typeof a === "number" && typeof b === "number" ? a - b : compareNames(String(a), String(b));
}

function memoryPercent(usage: Usage | undefined): number | undefined {
  return usage?.memoryUsed !== undefined && usage.memoryTotal
    ? (100 * usage.memoryUsed) / usage.memoryTotal
    : undefined;
}

interface ColumnHeadProps {
  title: string;
  className?: string;
  order?: "ascending" | "descending";
  onSort?: () => void;
}

function ColumnHead({ title, className, order, onSort }: ColumnHeadProps) {
  const Arrow = order === "descending" ? ArrowDown : ArrowUp;
  return (
    <TableHead className={className} aria-sort={order}>
      {onSort ? (
        <button type="button" className="flex h-7 items-center gap-1 rounded-xs hover:text-foreground" onClick={onSort}>
          {title}
          <Arrow className={cn("size-3", !order && "invisible")} aria-hidden />
        </button>
      ) : (
        title
      )}
    </TableHead>
  );
}

interface NodeRowProps {
  node: Node;
  usage: Usage | undefined;
  onRequest: (request: NodeRequest) => void;
}

/** Ages change with every message. A row renders again only when something that it shows has changed. */
function fingerprint({ node, usage }: NodeRowProps): string {
  return JSON.stringify([
    { ...node, age_s: 0, heard_s: lastHeard(node), disk_free_bytes: 0, link: null, sleep: node.sleep?.state },
    usage,
  ]);
}

const NodeRow = memo(
  function NodeRow({ node, usage: reported, onRequest }: NodeRowProps) {
    const usage = isResponding(node) ? reported : undefined;
    const memory = `${formatBytes(usage?.memoryUsed ?? 0)} of ${formatBytes(usage?.memoryTotal ?? 0)}`;
    return (
      <TableRow data-node={node.name} className="hover:bg-muted/40">
        <TableCell className="normal-nums max-sm:py-2">
          <div className="flex flex-wrap items-baseline gap-x-2">
            <Link href={`/nodes/${node.name}`} className="link font-medium wrap-anywhere">
              {node.name}
            </Link>
            {node.self && <span className="text-xs whitespace-nowrap text-muted-foreground">this node</span>}
          </div>
          <p className="text-xs wrap-anywhere text-muted-foreground sm:hidden">
            {[roleName(node), node.zone, plural(node.replicas, "replica")].filter(Boolean).join(" · ")}
          </p>
        </TableCell>
        <TableCell>
          <div className="flex w-max flex-col items-start gap-1">
            <StateBadges node={node} />
          </div>
        </TableCell>
        <TableCell className={cn(HIDDEN.small, node.role === "leader" && "font-medium")}>{roleName(node)}</TableCell>
        <TableCell className={cn(HIDDEN.medium, "max-w-32 truncate")} title={node.zone}>
          {node.zone || <Missing />}
        </TableCell>
        <TableCell className={HIDDEN.large}>
          {Object.keys(node.labels).length > 0 ? <LabelChips labels={node.labels} max={2} /> : <Missing />}
        </TableCell>
        <TableCell className={HIDDEN.small}>{node.replicas}</TableCell>
        <TableCell className={HIDDEN.medium}>
          <Meter percent={usage?.cpuPercent} />
        </TableCell>
        <TableCell className={HIDDEN.medium} title={usage && memory}>
          <Meter percent={memoryPercent(usage)} />
        </TableCell>
        <TableCell className={cn(HIDDEN.small, "whitespace-nowrap text-muted-foreground")}>{lastHeard(node)}</TableCell>
        <TableCell className="py-0">
          <NodeMenu node={node} onRequest={onRequest} />
        </TableCell>
      </TableRow>
    );
  },
  (before, after) => before.onRequest === after.onRequest && fingerprint(before) === fingerprint(after),
);

function Missing() {
  return <span className="text-muted-foreground">–</span>;
}

function Meter({ percent }: { percent: number | undefined }) {
  return (
    <div className="flex w-20 items-center gap-1.5">
      {percent === undefined ? (
        <Missing />
      ) : (
        <>
          <div aria-hidden className="h-1.5 flex-1 overflow-hidden rounded-full bg-border">
            <div
              className={cn("h-full", percent >= 90 ? "bg-warning" : "bg-primary")}
              style={{ width: `${percent}%` }}
            />
          </div>
          <span className="w-9 text-[13px]">{Math.round(percent)}%</span>
        </>
      )}
    </div>
  );
}
