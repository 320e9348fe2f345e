import { cleanup, render, screen } from "@testing-library/react";
import { afterEach, expect, it } from "vitest";

import { AutoscalingCard, scalingMarks } from "@/screens/apps/autoscaling";
import type { App, Autoscaler } from "@sdk/schema";

afterEach(cleanup);

it("shows the signals that have a target, including one that the leader did not send", () => {
  const settings = { min: 0, max: 4, requests: 20, cpu_percent: 70, memory_percent: null, cooldown_s: 90 };
  const autoscaler: Autoscaler = {
    signals: [{ name: "requests", value: 31.5, target: 20, replicas: 2 }],
    notes: ["not scaling during a rollout"],
    changes: [],
  };
  render(<AutoscalingCard app={{ autoscaler } as App} settings={settings} />);
  expect(screen.getAllByRole("listitem").map((item) => item.textContent)).toEqual([
    "Requests in flight 31.5Target 20 · recommends 2 replicas",
    "CPU –Target 70% · not measured",
  ]);
  expect(document.body.textContent).toMatch(/0 to 4 replicas.* 90 s .*not scaling during a rollout/);
});

it("makes a chart mark with the reason for each change", () => {
  const changes = [
    { at: "1970-01-01T00:02:00Z", before: 3, after: 2, reason: "lower load" },
    { at: "1970-01-01T00:01:00Z", before: 1, after: 3, reason: "CPU at 95%" },
  ];
  expect(scalingMarks(changes)).toEqual([
    { at_s: 120, label: "Down to 2", reason: "lower load" },
    { at_s: 60, label: "Up to 3", reason: "CPU at 95%" },
  ]);
});
