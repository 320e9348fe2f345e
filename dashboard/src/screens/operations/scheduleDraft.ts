/** The form that changes a backup schedule's times and retention, and the request and the command that it stands for. */

import { command } from "@/lib/command";
import { dailyTime } from "@/screens/operations/backups";
import type { BackupSchedule } from "@sdk/schema";

export const UNITS = {
  d: { name: "days", seconds: 86_400 },
  h: { name: "hours", seconds: 3600 },
  m: { name: "minutes", seconds: 60 },
  s: { name: "seconds", seconds: 1 },
};
export const COUNTS = ["keep", "keep_daily", "keep_weekly", "keep_monthly"] as const;
export const KEEP_MAX = 10_000;

export type Count = (typeof COUNTS)[number];

export interface ScheduleDraft extends Record<Count, string> {
  kind: "interval" | "daily" | "cron";
  every: string;
  unit: keyof typeof UNITS;
  time: string;
  cron: string;
  timezone: string;
}

export type Retention = Partial<Record<Count, number>>;
export type ScheduleChange = Retention & { every_s?: number; cron?: string; timezone?: string };

export function draftOf(schedule: BackupSchedule, localZone: string): ScheduleDraft {
  const seconds = schedule.every_s ?? UNITS.d.seconds;
  const unit = (["d", "h", "m"] as const).find((each) => seconds % UNITS[each].seconds === 0) ?? "s";
  const time = dailyTime(schedule.cron);
  const cronKind = time ? "daily" : "cron";
  return {
    kind: schedule.cron ? cronKind : "interval",
    every: String(seconds / UNITS[unit].seconds),
    unit,
    time: time ?? "03:00",
    cron: schedule.cron ?? "0 3 * * *",
    timezone: schedule.cron ? schedule.timezone : localZone,
    keep: String(schedule.keep),
    keep_daily: String(schedule.keep_daily),
    keep_weekly: String(schedule.keep_weekly),
    keep_monthly: String(schedule.keep_monthly),
  };
}

export function countError(name: Count, text: string): string | undefined {
  const least = name === "keep" ? 1 : 0;
  const isValid = /^\d+$/.test(text) && Number(text) >= least && Number(text) <= KEEP_MAX;
  return isValid ? undefined : `Enter a number from ${least} to ${KEEP_MAX}.`;
}

/** Return the counts that are valid and differ from the schedule's. */
export function retentionOf(draft: ScheduleDraft, schedule: BackupSchedule): Retention {
  const changed = COUNTS.filter((name) => !countError(name, draft[name]) && Number(draft[name]) !== schedule[name]);
  return Object.fromEntries(changed.map((name) => [name, Number(draft[name])]));
}

/** Return only what differs, so that another user's change of the rest stays. Undefined means an incomplete form. */
export function changeOf(draft: ScheduleDraft, schedule: BackupSchedule): ScheduleChange | undefined {
  if (COUNTS.some((name) => countError(name, draft[name]))) return undefined;
  const change: ScheduleChange = retentionOf(draft, schedule);
  if (draft.kind === "interval") {
    if (!/^\d{1,9}$/.test(draft.every)) return undefined;
    const seconds = Number(draft.every) * UNITS[draft.unit].seconds;
    if (seconds !== schedule.every_s) change.every_s = seconds;
    return change;
  }
  const [cron, timezone] = [draft.kind === "daily" ? dailyCron(draft.time) : draft.cron.trim(), draft.timezone.trim()];
  if (!cron || !timezone) return undefined;
  if (cron !== schedule.cron) change.cron = cron;
  if (timezone !== schedule.timezone) change.timezone = timezone;
  return change;
}

function dailyCron(time: string): string | undefined {
  const [, hour, minute] = /^(\d\d):(\d\d)$/.exec(time) ?? [];
  return hour && minute && `${Number(minute)} ${Number(hour)} * * *`;
}

export function changeCommand(draft: ScheduleDraft, { every_s, ...others }: ScheduleChange): string {
  const interval = every_s === undefined ? [] : ["--every", draft.every + draft.unit];
  const flags = Object.entries(others).flatMap(([name, value]) => [`--${name.replace("_", "-")}`, value]);
  return command("backup", "schedule", "change", ...interval, ...flags);
}
