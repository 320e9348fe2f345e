/** The API is a double. */

import { cleanup, render, screen, within } from "@testing-library/react";
import { userEvent } from "@testing-library/user-event";
import { afterEach, expect, it, vi } from "vitest";

import { Alerts } from "@/screens/overview/Alerts";
import type { Alert, Outage } from "@sdk/schema";

let listed: Alert[] = [];

vi.mock("@/api/client", () => ({ api: { GET: () => undefined }, call: () => Promise.resolve({ alerts: listed }) }));
afterEach(cleanup);

const minutesAgo = (minutes: number) => new Date(Date.now() - minutes * 60_000).toISOString();

function alert(more: Partial<Alert> = {}): Alert {
  const texts = { summary: "node n3 is down", hint: "run `freecloud nodes why n3`" };
  const times = { opened_at: minutesAgo(125), resolved_at: null };
  const kind = { code: "node-down", subject: "n3", severity: "critical" };
  return { id: "a1", state: "open", deliveries: [], ...kind, ...texts, ...times, ...more };
}

it("shows an open alert's severity, age, hint and failed deliveries, and keeps markup as text", () => {
  const deliveries: Alert["deliveries"] = [
    { destination: "pager", state: "sent", error: "" },
    { destination: "chat", state: "retrying", error: "<img src=x> 503" },
  ];
  render(<Alerts open={[alert({ deliveries })]} />);
  const row = screen.getByRole("listitem");
  for (const text of ["critical", "opened 2 h ago", "freecloud nodes why n3", "Not yet sent to chat: <img src=x>"]) {
    expect(row.textContent).toContain(text);
  }
  expect(row.textContent).not.toContain("pager");
  expect(within(row).getByRole("link").getAttribute("href")).toBe("/nodes/n3");
});

it("shows the alerts that follow from a dead node under it, with one advice", () => {
  const deliveries: Alert["deliveries"] = [{ destination: "chat", state: "retrying", error: "503" }];
  const open = [
    alert({ deliveries }),
    alert({ id: "a2", code: "volume-down", summary: "its own summary", hint: "its own hint", deliveries }),
    alert({ id: "a3", code: "cron-failed", summary: "cron job mail failed", hint: "see the runs" }),
  ];
  const texts = {
    summary: "node n3 is down",
    hint: "run `freecloud nodes replace n3`",
    effects: ["<b>notes</b> waits"],
  };
  const outage: Outage = {
    code: "node-down",
    nodes: ["n3"],
    severity: "critical",
    alerts: ["a1", "a2"],
    warnings: [],
    ...texts,
  };
  render(<Alerts open={open} outages={[outage]} />);
  const shown = screen.getByRole("list", { name: "Open alerts" });
  expect(shown.textContent).toMatch(/n3 is down.*<b>notes<\/b> waits.*freecloud nodes replace n3/);
  expect(shown.textContent.match(/Not yet sent to chat/g)).toHaveLength(1);
  expect(within(shown).getByRole("link", { name: "View node" }).getAttribute("href")).toBe("/nodes/n3");
  expect(screen.getByRole("heading").textContent).toBe("2 open alerts");
  expect(shown.textContent).toMatch(/job mail failed/);
  expect(document.body.textContent).not.toMatch(/its own|nodes why/i);
});

it("moves an alert to the resolved ones of the last day", async () => {
  const { rerender } = render(<Alerts open={[alert()]} />);
  listed = [
    alert({ state: "resolved", resolved_at: minutesAgo(0) }),
    alert({ id: "old", state: "resolved", opened_at: minutesAgo(3000), resolved_at: minutesAgo(2000) }),
  ];
  rerender(<Alerts open={[]} />);
  await userEvent.click(await screen.findByRole("button", { name: "Show 1 recently resolved" }, { timeout: 30_000 }));
  expect(screen.getByRole("heading").textContent).toBe("No open alerts");
  expect(screen.getByRole("list", { name: "Resolved alerts" }).textContent).toMatch(/n3 is down.*after 2 h/);
});
