/** How a backup schedule and its state are worded. */

import type { Tone } from "@/components/ui/badge";
import { command } from "@/lib/command";
import { plural } from "@/lib/format";
import type { BackupSchedule } from "@sdk/schema";

const UNITS: [name: string, seconds: number][] = [
  ["day", 86_400],
  ["hour", 3600],
  ["minute", 60],
];

/** Return the time, such as "03:00", of a cron expression that is simply daily. */
export function dailyTime(cron: string | null): string | undefined {
  const [, minute, hour] = /^(\d\d?) (\d\d?) \* \* \*$/.exec(cron ?? "") ?? [];
  return minute && hour && `${hour.padStart(2, "0")}:${minute.padStart(2, "0")}`;
}

/** Return undefined for a cron expression that is not simply daily. */
export function describeTiming({
  every_s,
  cron,
  timezone,
}: Pick<BackupSchedule, "every_s" | "cron" | "timezone">): string | undefined {
  if (every_s === null) {
    const time = dailyTime(cron);
    return time && `Daily at ${time} ${timezone}`;
  }
  const [unit, seconds] = UNITS.find(([, length]) => every_s % length === 0) ?? ["second", 1];
  return `Every ${every_s === seconds ? unit : plural(every_s / seconds, unit)}`;
}

type Retention = Pick<BackupSchedule, "keep" | "keep_daily" | "keep_weekly" | "keep_monthly" | "incremental">;

export function hasPeriods({ keep_daily, keep_weekly, keep_monthly }: Retention): boolean {
  return keep_daily + keep_weekly + keep_monthly > 0;
}

export function describeRetention({ keep, keep_daily, keep_weekly, keep_monthly, incremental }: Retention): string {
  const newest = plural(keep, incremental ? "backup" : "archive");
  const periods = Object.entries({ day: keep_daily, week: keep_weekly, month: keep_monthly })
    .filter(([, count]) => count > 0)
    .map(([unit, count]) => plural(count, unit));
  return periods.length > 0 ? `${newest}, and one each for ${periods.join(", ")}` : newest;
}

export function isActive(schedule: BackupSchedule): boolean {
  return Boolean(schedule.running ?? schedule.requested_at);
}

/** `isMissing` means that the destination could not be listed, or has lost its archives. */
export function stateOf(schedule: BackupSchedule, isMissing: boolean): [label: string, tone: Tone] {
  if (schedule.paused) return ["Paused", "warning"];
  if (isActive(schedule)) return ["Backing up", "accent"];
  if (schedule.failures > 0 || schedule.last_verification?.error) return ["Failing", "danger"];
  if (schedule.problem || isMissing) return ["Needs attention", "warning"];
  return schedule.last_success ? ["Backed up", "success"] : ["No backup yet", "neutral"];
}

/** Return how the run that began after `before` has ended, or undefined until it has. */
export function outcomeOf(before: BackupSchedule, now: BackupSchedule): "succeeded" | "failed" | undefined {
  if (now.last_success && now.last_success.location !== before.last_success?.location) {
    return now.last_verification?.error ? "failed" : "succeeded";
  }
  return now.failures > before.failures ? "failed" : undefined;
}

export function listCommand({ location, endpoint }: BackupSchedule): string {
  return command("backup", "list", location, endpoint !== null && "--endpoint", endpoint);
}
