/** Small pieces that several app screens show. */

import { Link } from "wouter";

import { ExternalLink } from "@/components/text";
import { Badge, type Tone } from "@/components/ui/badge";
import { appState } from "@/lib/appState";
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
