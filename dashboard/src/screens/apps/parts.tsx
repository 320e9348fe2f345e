/** Small pieces that several app screens show. */

import type { ReactNode } from "react";
import { Link } from "wouter";

import { ExternalLink } from "@/components/text";
import { Badge, type Tone } from "@/components/ui/badge";
import { appState } from "@/lib/appState";
import { cn } from "@/lib/cn";
import { useConnection } from "@/live/connection";
import { type AppUrl, browserUrls } from "@/screens/apps/urls";
import type { AppSummary, Replica } from "@sdk/schema";

export function AppStateBadge({ app }: { app: AppSummary }) {
  const { label, tone } = appState(app);
  return (
    <Badge dot tone={tone} data-app-state={label}>
      {label}
    </Badge>
  );
}

const HEALTH: Record<Replica["health"], [string, Tone]> = {
  assigned: ["Assigned", "accent"],
  starting: ["Starting", "accent"],
  healthy: ["Healthy", "success"],
  unhealthy: ["Unhealthy", "warning"],
  "backing-off": ["Backing off", "warning"],
  stopping: ["Stopping", "neutral"],
  failed: ["Failed", "danger"],
  unreachable: ["Unreachable", "danger"],
};

export function HealthBadge({ replica }: { replica: Replica }) {
  const [label, tone] = replica.asleep ? ["Asleep", "accent" as const] : HEALTH[replica.health];
  return (
    <Badge dot tone={tone}>
      {label}
    </Badge>
  );
}

export function NodeLink({ name }: { name: string }) {
  return (
    <Link href={`/nodes/${encodeURIComponent(name)}`} className="link">
      {name}
    </Link>
  );
}

/** Return the installation or the compose project that an app belongs to. */
export function projectOf(app: AppSummary): string | undefined {
  return app.installation ?? app.compose_project;
}

export function projectRoute(name: string): string {
  return `/projects/${encodeURIComponent(name)}`;
}

export function ProjectLink({ name, className, children }: { name: string; className?: string; children?: ReactNode }) {
  return (
    <Link href={projectRoute(name)} className={cn("link", className)}>
      {children ?? name}
    </Link>
  );
}

/** Link to the logs of one replica or run. */
export function LogsLink({ app, id }: { app: string; id: string }) {
  return (
    <Link
      href={`/apps/${app}/logs?${new URLSearchParams({ replica: id })}`}
      aria-label={`Logs of ${id}`}
      className="link"
    >
      Logs
    </Link>
  );
}

export function useAppUrls(urls: string[]): AppUrl[] {
  const origin = useConnection((connection) => connection.origin);
  return browserUrls(urls, origin);
}

/** Link to an app. A URL that would lead to the browser's own machine is shown as text. */
export function AppLink({ url }: { url: AppUrl }) {
  const text = url.href.replace(/^https?:\/\/([^/]*)\/$/, "$1").replace(/^https?:\/\//, "");
  if (!url.isUnreachable) return <ExternalLink href={url.href}>{text}</ExternalLink>;
  return <span className="wrap-anywhere text-muted-foreground">{text} (only on the node's machine)</span>;
}
