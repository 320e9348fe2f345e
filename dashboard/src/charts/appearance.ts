/** The names, colors and number formats of charts. */

import type { Labels } from "@/charts/data";
import { formatBytes, formatNumber } from "@/lib/format";
import type { Series } from "@sdk/schema";

export type Unit = "percent" | "bytes" | "bytes/s" | "per-second" | "ms" | "count";
export type Theme = "light" | "dark";

const NAMES: Record<Series["name"], string> = {
  node_cpu_percent: "CPU",
  node_memory_used_bytes: "Used",
  node_memory_total_bytes: "Total",
  node_disk_used_bytes: "Used",
  node_disk_total_bytes: "Total",
  node_data_disk_used_bytes: "Data disk used",
  node_data_disk_total_bytes: "Data disk total",
  daemon_memory_bytes: "Daemon",
  app_cpu_percent: "CPU",
  app_memory_bytes: "Memory",
  app_disk_bytes: "Disk",
  requests_per_second: "Requests",
  latency_p50_ms: "p50",
  latency_p95_ms: "p95",
  latency_p99_ms: "p99",
  sql_statements_per_second: "Statements",
  file_read_bytes_per_second: "Read",
  file_written_bytes_per_second: "Written",
  file_stored_bytes: "Stored",
  has_quorum: "Quorum",
  raft_lag_entries: "Raft lag",
  missing_copies: "Missing copies",
};

/** Name a line by its labels, and by its metric if the chart has several or the line has no labels. */
export function lineName(labels: Labels, hasSeveralMetrics: boolean): string {
  const parts = [labels.node, labels.replica ?? labels.app, labels.code].filter((part) => part !== null);
  return (hasSeveralMetrics || parts.length === 0 ? [...parts, NAMES[labels.name]] : parts).join(" ");
}

// A canvas cannot read the style sheet's colors, so each has its light and its dark value here.
const COLORS = {
  indigo: ["#4f46e5", "#8b93f8"],
  teal: ["#0d9488", "#2dd4bf"],
  amber: ["#d97706", "#fbbf24"],
  pink: ["#db2777", "#f472b6"],
  sky: ["#0284c7", "#38bdf8"],
  lime: ["#65a30d", "#a3e635"],
  purple: ["#9333ea", "#d0a2fd"],
  red: ["#dc2626", "#f87171"],
  green: ["#16a34a", "#4ade80"],
  brown: ["#92400e", "#d6a07a"],
  navy: ["#1e3a8a", "#c7d7fe"],
  gray: ["#71717a", "#a1a1aa"],
} as const;
const IN_ORDER = Object.values(COLORS);
const BY_STATUS: Record<string, readonly [string, string] | undefined> = {
  "2xx": COLORS.green,
  "3xx": COLORS.sky,
  "4xx": COLORS.amber,
  "5xx": COLORS.red,
};

export const FRAME_COLORS = {
  light: { text: "#5f6070", grid: "#ececf1", mark: "#8a8b9b" },
  dark: { text: "#a0a2b1", grid: "#24262f", mark: "#767888" },
};

/** Return whether a line shows a capacity, which is drawn dashed. */
export function isCapacity(labels: Labels): boolean {
  return labels.name.endsWith("_total_bytes");
}

export function lineColor(labels: Labels, position: number, theme: Theme): string {
  const isStatusOnly = labels.code !== null && !labels.node && !labels.app && !labels.replica;
  const status = isStatusOnly ? (BY_STATUS[labels.code ?? ""] ?? COLORS.gray) : undefined;
  const pair = status ?? (isCapacity(labels) ? undefined : IN_ORDER[position % IN_ORDER.length]) ?? COLORS.gray;
  return pair[theme === "light" ? 0 : 1];
}

export function formatValue(value: number | null, unit: Unit): string {
  if (value === null) return "–";
  if (unit === "bytes") return formatBytes(value);
  if (unit === "bytes/s") return `${formatBytes(value)}/s`;
  if (unit === "ms" && value >= 1000) return `${formatNumber(value / 1000)} s`;
  const number = value > 0 && value < 0.005 ? "<0.01" : formatNumber(value);
  return number + { percent: "%", "per-second": "/s", ms: " ms", count: "" }[unit];
}

/** Return round values from zero to just above `peak`, for the vertical axis. */
export function axisTicks(peak: number, unit: Unit): number[] {
  const isBytes = unit.startsWith("bytes");
  const least = Math.max(peak, isBytes ? 1024 : 1) / 4;
  const power = isBytes ? 2 ** Math.floor(Math.log2(least)) : 10 ** Math.floor(Math.log10(least));
  const factors = isBytes ? [1, 2] : unit === "count" ? [1, 2, 5, 10] : [1, 2, 2.5, 5, 10];
  const round = factors.map((factor) => factor * power).find((each) => each >= least) ?? least;
  const step = unit === "count" ? Math.max(1, round) : round;
  return Array.from({ length: Math.ceil((least * 4) / step) + 1 }, (_, index) => index * step);
}

/** Format a time of the horizontal axis. Midnight is shown as its date. */
export function formatTick(at_s: number, withSeconds: boolean): string {
  const date = new Date(at_s * 1000);
  if (date.getHours() + date.getMinutes() + date.getSeconds() === 0) {
    return date.toLocaleDateString("en-US", { month: "short", day: "numeric" });
  }
  return date.toLocaleTimeString("en-GB", { timeStyle: withSeconds ? "medium" : "short" });
}

export function formatMoment(at_s: number): string {
  const date = new Date(at_s * 1000);
  return `${date.toLocaleDateString("en-US", { month: "short", day: "numeric" })}, ${date.toLocaleTimeString("en-GB")}`;
}
