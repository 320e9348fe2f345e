/** The text and color of the overview's tiles. */

import type { Tone } from "@/components/ui/badge";
import { appState } from "@/lib/appState";
import { formatBytes, formatDuration, plural } from "@/lib/format";
import { listNames } from "@/screens/nodes/describe";
import type { AppSummary, FilesStatus, Node, NodeCounts, Quorum } from "@sdk/schema";

export interface Summary {
  value: string;
  detail: string;
  tone: Tone;
}

export function quorumSummary({ has_quorum, leader, voters, reached, needed }: Quorum): Summary {
  const count = `${reached.length} of ${plural(voters.length, "voter")}`;
  if (!has_quorum || leader === null) {
    return reached.length >= needed
      ? { value: "Electing", detail: `No leader · ${count}`, tone: "warning" }
      : { value: "Lost", detail: `${count} · needs ${needed}`, tone: "danger" };
  }
  const isWhole = reached.length >= voters.length;
  return {
    value: isWhole ? "Healthy" : "Degraded",
    detail: `Leader ${leader} · ${count.replaceAll(" ", "\u00a0")}`,
    tone: isWhole ? "success" : "warning",
  };
}

/** The API counts the nodes that are asleep as away. They need no attention, like absent part-time nodes. */
export function nodesSummary(reported: NodeCounts, asleep = 0, partTime: Node["state"][] = []): Summary {
  const counts = { ...reported, away: reported.away - asleep };
  const absent = partTime.filter((state) => state !== "alive" && state !== "draining" && state !== "removed");
  for (const state of absent) counts[state] -= 1;
  const states = (["down", "suspect", "draining", "away", "left", "unknown"] as const).filter(
    (state) => counts[state] > 0,
  );
  const details = states.map((state) => `${counts[state]} ${state}`);
  if (absent.length > 0) details.push(`${absent.length} part-time away`);
  return {
    value: `${counts.alive + counts.draining} of ${counts.total} up`,
    detail: [...details, ...(asleep > 0 ? [`${asleep} asleep`] : [])].join(" · ") || "All responding",
    tone: counts.down > 0 ? "danger" : states.length > 0 ? "warning" : "success",
  };
}

export function appsSummary(apps: AppSummary[]): Summary {
  if (apps.length === 0) return { value: "No apps", detail: "Nothing is deployed", tone: "neutral" };
  const wanted = apps.reduce((sum, app) => sum + app.replicas, 0);
  // A rolling release has extra replicas, which must not hide those that another app lacks.
  const healthy = apps.reduce((sum, app) => sum + Math.min(app.healthy, app.replicas), 0);
  const asleep = apps.reduce((sum, app) => sum + app.asleep, 0);
  const idle = apps.filter((app) => app.idle).length;
  const resting = (asleep > 0 ? ` · ${asleep} asleep` : "") + (idle > 0 ? ` · ${plural(idle, "app")} idle` : "");
  const tones = apps.map((app) => appState(app).tone);
  return {
    value: plural(apps.length, "app"),
    detail: `${healthy} of ${plural(wanted, "replica")} healthy${resting}`,
    tone: (["danger", "warning", "accent"] as const).find((tone) => tones.includes(tone)) ?? "success",
  };
}

/** `absent` names the nodes that are down now, which may be newer than `files`. */
export function storageSummary(files: FilesStatus, absent: string[]): Summary {
  const silent = files.holders
    .filter((holder) => !holder.answers || absent.includes(holder.node))
    .map((holder) => holder.node);
  const remaining = files.done_in_s ? ` · ${formatDuration(files.done_in_s)} left` : "";
  if (files.lost > 0)
    return { value: "Data lost", detail: `${plural(files.lost, "object")} unreadable`, tone: "danger" };
  if (silent.length > 0)
    return { value: "Degraded", detail: `No response from ${listNames(silent, 2)}`, tone: "warning" };
  if (files.missing > 0) {
    return {
      value: "Repairing",
      detail: `${plural(files.missing, "copy", "copies")} missing${remaining}`,
      tone: "warning",
    };
  }
  if (files.moving > 0) {
    return { value: "Rebalancing", detail: `${plural(files.moving, "partition")} moving${remaining}`, tone: "accent" };
  }
  if (files.holders.length === 0) return { value: "Empty", detail: "No files are stored", tone: "neutral" };
  const copies = Math.min(files.copies, files.holders.length);
  return {
    value: copies > 1 ? "Healthy" : "One copy",
    detail: `${copies > 1 ? `${copies} copies · ` : ""}${formatBytes(files.bytes_here)} on this node`,
    tone: copies > 1 ? "success" : "warning",
  };
}
