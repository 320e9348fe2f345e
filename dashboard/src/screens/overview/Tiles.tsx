import { Boxes, Crown, HardDrive, type LucideIcon, Server } from "lucide-react";
import { useEffect } from "react";
import { Link } from "wouter";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import type { Tone } from "@/components/ui/badge";
import { cn } from "@/lib/cn";
import { appsSummary, nodesSummary, quorumSummary, storageSummary, type Summary } from "@/screens/overview/summaries";
import type { AppSummary, Status } from "@sdk/schema";

const STORAGE_EVERY_MS = 10_000;
const TONES: Record<Tone, string> = {
  neutral: "bg-muted text-muted-foreground",
  accent: "bg-accent-soft text-accent",
  success: "bg-success-soft text-success",
  warning: "bg-warning-soft text-warning",
  danger: "bg-danger-soft text-danger",
};

export function Tiles({ status, apps }: { status: Status; apps: AppSummary[] }) {
  const files = useQuery("files", (signal) => call(api.GET("/v1/files", { signal })), { refreshMs: STORAGE_EVERY_MS });
  const { reload } = files;
  const partTime = status.sees.filter((node) => node.part_time).map(({ state }) => state);
  const absent = status.sees
    .filter(({ state, part_time }) => !part_time && (state === "down" || state === "left"))
    .map(({ name }) => name);
  useEffect(() => reload(), [reload, status.nodes.total, status.nodes.alive]);
  const storage: Summary | undefined = files.error
    ? { value: "Unknown", detail: files.error.message, tone: "warning" }
    : files.data && storageSummary(files.data, absent);
  const leader = status.quorum.leader;
  return (
    <div className="grid grid-cols-2 gap-3 md:grid-cols-4 md:gap-4">
      <Tile
        title="Quorum"
        icon={Crown}
        href={leader ? `/nodes/${leader}` : "/nodes"}
        summary={quorumSummary(status.quorum)}
      />
      <Tile
        title="Nodes"
        icon={Server}
        href="/nodes"
        summary={nodesSummary(status.nodes, status.sees.filter((node) => node.asleep).length, partTime)}
      />
      <Tile title="Apps" icon={Boxes} href="/apps" summary={appsSummary(apps)} />
      <Tile title="Storage" icon={HardDrive} href="/files" summary={storage} />
    </div>
  );
}

interface TileProps {
  title: string;
  icon: LucideIcon;
  href: string;
  /** Undefined while it loads. */
  summary: Summary | undefined;
}

function Tile({ title, icon: Icon, href, summary }: TileProps) {
  return (
    <Link
      href={href}
      data-tile={title}
      className="relative min-w-0 rounded-xl border bg-card px-4 py-3 shadow-xs transition-colors hover:border-input"
    >
      <span className={cn("absolute top-3 right-3 rounded-lg p-1.5", TONES[summary?.tone ?? "neutral"])}>
        <Icon className="size-4" aria-hidden />
      </span>
      <h2 className="text-[13px] leading-7 font-medium text-muted-foreground">{title}</h2>
      {summary ? (
        <>
          <p className="text-xl font-semibold tracking-tight xl:text-2xl">{summary.value}</p>
          <p className="mt-0.5 text-[13px] wrap-anywhere text-muted-foreground">{summary.detail}</p>
        </>
      ) : (
        <div role="status" aria-label="Loading" className="mt-1 h-11 animate-pulse rounded-md bg-muted" />
      )}
    </Link>
  );
}
