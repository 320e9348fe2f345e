import { afterEach, expect, it, vi } from "vitest";

import { describeTiming } from "@/screens/operations/backups";
import { addCommand, checkHeader, type Draft, newDraft, requestOf } from "@/screens/operations/destinations";
import { momentsOf, toField, toIso } from "@/screens/operations/moments";
import { changeCommand, changeOf, draftOf, type ScheduleDraft } from "@/screens/operations/scheduleDraft";
import type { BackupSchedule } from "@sdk/schema";

afterEach(() => vi.unstubAllEnvs());

it.each([
  ["2027-01-31T14:05", "local", ["2027-01-31T13:05:00Z"]],
  ["2027-07-31T14:05:07", "local", ["2027-07-31T12:05:07Z"]],
  ["2027-03-28T02:30", "local", []],
  ["2027-10-31T02:30", "local", ["2027-10-31T00:30:00Z", "2027-10-31T01:30:00Z"]],
  ["2027-10-31T02:30", "utc", ["2027-10-31T02:30:00Z"]],
  ["", "local", []],
] as const)("reads %s as %s time in Berlin", (text, zone, expected) => {
  vi.stubEnv("TZ", "Europe/Berlin");
  const moments = momentsOf(text, zone);
  expect(moments.map(toIso)).toEqual(expected);
  for (const moment of moments) expect(toField(moment, zone)).toContain(text);
});

it("words a schedule's timing", () => {
  const timings = [86_400, 21_600, 5400, 61].map((every_s) => describeTiming({ every_s, cron: null, timezone: "UTC" }));
  expect(timings).toEqual(["Every day", "Every 6 hours", "Every 90 minutes", "Every 61 seconds"]);
  expect(describeTiming({ every_s: null, cron: "0 3 * * *", timezone: "Asia/Tokyo" })).toBe(
    "Daily at 03:00 Asia/Tokyo",
  );
  expect(describeTiming({ every_s: null, cron: "0 3 * * 1", timezone: "UTC" })).toBeUndefined();
});

it("keeps secrets out of the command, also those in the wrong field", () => {
  const draft: Draft = {
    ...newDraft("otlp"),
    name: "https://SECRET",
    url: "https://user:SECRET@example.test/SECRET",
    token: "SECRET",
    headers: [
      { name: "X-Api-Key", value: "SECRET" },
      { name: "Authorization: SECRET", value: "" },
      { name: "", value: "" },
    ],
    signals: ["traces", "logs"],
    samplePercent: "0",
    intervalS: "30",
  };
  expect(addCommand(draft)).toBe(
    "freecloud telemetry add otlp --name NAME --with-token --header X-Api-Key --header NAME --signals traces,logs --sample 0%",
  );
  expect(requestOf(draft)).toMatchObject({ sample_rate: 0, interval_s: undefined });
  expect(draft.headers.map((_, index) => Boolean(checkHeader(draft, index)))).toEqual([false, true, false]);
});

const HOURLY = { every_s: 3600, cron: null, timezone: "UTC" };
const NIGHTLY = { every_s: null, cron: "5 3 * * *", timezone: "Asia/Tokyo" };

it.each<[object, Partial<ScheduleDraft>, string | undefined]>([
  [HOURLY, {}, ""],
  [NIGHTLY, {}, ""],
  [{ ...NIGHTLY, cron: "0 3 * * 1" }, {}, ""],
  [HOURLY, { every: "12", keep_weekly: "0" }, " --every 12h --keep-weekly 0"],
  [HOURLY, { kind: "daily" }, " --cron '0 3 * * *' --timezone Europe/Berlin"],
  [NIGHTLY, { time: "00:09" }, " --cron '9 0 * * *'"],
  [NIGHTLY, { kind: "interval" }, " --every 1d"],
  [HOURLY, { keep: "0" }, undefined],
  [HOURLY, { keep_daily: "" }, undefined],
  [HOURLY, { every: "1.5" }, undefined],
  [NIGHTLY, { time: "" }, undefined],
])("sends only what changes in the schedule %j after %j", (times, edits, flags) => {
  const schedule = { keep: 7, keep_daily: 0, keep_weekly: 4, keep_monthly: 0, ...times } as BackupSchedule;
  const draft = { ...draftOf(schedule, "Europe/Berlin"), ...edits };
  const change = changeOf(draft, schedule);
  expect(change && changeCommand(draft, change).replace("freecloud backup schedule change", "")).toBe(flags);
});
