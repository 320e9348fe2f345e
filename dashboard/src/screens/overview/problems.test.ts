import { expect, it } from "vitest";

import { appState } from "@/lib/appState";
import { alertLink, findProblems } from "@/screens/overview/problems";
import { appsSummary } from "@/screens/overview/summaries";
import type { AppSummary, Node, Status } from "@sdk/schema";

const app = (name: string, more: Partial<AppSummary>) => ({ name, state: "stable", reason: "", ...more }) as AppSummary;

it("puts outages first, links them, and keeps warnings that it does not know", () => {
  const warnings = [
    "something new happened",
    "n2 is draining",
    "n3 is down; see `freecloud nodes why n3`",
    "api: 1 of 2 replicas healthy; see `freecloud apps why api`",
    "web: release 4 failed; see `freecloud apps why web`",
    "no quorum: this node reaches 1 of 3 voters and needs 2",
  ];
  const nodes = Object.entries({ n2: "draining", n3: "down", n4: "suspect" }).map(([name, state]) => ({ name, state }));
  const apps = [app("api", { healthy: 1 }), app("web", { state: "failed", reason: "exit 1" })];
  const problems = findProblems({ warnings } as Status, nodes as Node[], apps);
  expect(problems.map(({ text, isSevere, link }) => [text, isSevere, link?.href])).toEqual([
    ["n3 is down", true, "/nodes/n3"],
    ["web: release 4 failed: exit 1", true, "/apps/web"],
    ["something new happened", false, undefined],
    ["n2 is draining", false, "/nodes/n2"],
    ["api: 1 of 2 replicas healthy", false, "/apps/api"],
    ["n4 is not responding", false, "/nodes/n4"],
  ]);
});

it("counts a down node as an outage, with or without the advice to start it", () => {
  const warning = "n3 is down; start it at its provider; if it is running, see `freecloud nodes why n3`";
  const [problem] = findProblems({ warnings: [warning] } as Status, [{ name: "n3", state: "down" }] as Node[], []);
  expect([problem?.isSevere, problem?.link?.href]).toEqual([true, "/nodes/n3"]);
});

it("does not let one app's extra replicas hide another's outage", () => {
  const apps = [app("a", { state: "rolling", replicas: 2, healthy: 3 }), app("b", { replicas: 1, healthy: 0 })];
  expect(appsSummary(apps)).toEqual({ value: "2 apps", detail: "2 of 3 replicas healthy", tone: "danger" });
});

it("leaves out a warning that has become an alert", () => {
  const status = { warnings: ["n3 is down", "n2 is draining"], alerted_warnings: ["n3 is down"] } as Status;
  expect(findProblems(status, [], []).map(({ text }) => text)).toEqual(["n2 is draining"]);
});

it("leaves out a warning that an outage stands for", () => {
  const status = { warnings: ["n3 is down", "n2 is draining"], outages: [{ warnings: ["n3 is down"] }] } as Status;
  expect(findProblems(status, [], []).map(({ text }) => text)).toEqual(["n2 is draining"]);
});

it.each([
  [false, "Set up backups"],
  [true, "View backups"],
])("links data without a backup to the backups", (scheduled, label) => {
  const status = { warnings: [] as string[], missing_backup: { summary: "no backup", hint: "", scheduled } } as Status;
  expect(findProblems(status, [], [])).toMatchObject([{ text: "no backup", link: { href: "/operations", label } }]);
});

it.each([
  ["backup-failed", "", "/operations"],
  ["paused-after-restore", "backups", "/operations"],
  ["paused-after-restore", "expiry", "/files"],
  ["snapshot-overdue", "notes", "/apps/notes/volumes"],
  ["cron-failed", "shop/mail", "/apps/shop/releases"],
  ["high-5xx", "shop", "/apps/shop/replicas"],
  ["missing-copies", "unreachable-shards", "/sql/shards"],
  ["missing-copies", "lost-files", "/files"],
  ["a-newer-code", "x", undefined],
])("links the alert %s of %s to %s", (code, subject, href) => {
  expect(alertLink({ code, subject })?.href).toBe(href);
});

it("tells an app that has scaled to zero from a stopped one", () => {
  const none = { replicas: 0, healthy: 0, asleep: 0 };
  const apps = [app("a", { ...none, idle: true }), app("b", none)];
  expect(apps.map((each) => appState(each).label)).toEqual(["Idle", "Stopped"]);
  expect(appsSummary(apps).detail).toContain("1 app idle");
});
