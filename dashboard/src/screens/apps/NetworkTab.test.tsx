import { cleanup, render, screen } from "@testing-library/react";
import { afterEach, expect, it } from "vitest";

import { hasNetwork, NetworkTab } from "@/screens/apps/NetworkTab";
import type { App } from "@sdk/schema";

afterEach(cleanup);

const rows = () => screen.getAllByRole("row").map((row) => row.textContent);

it("shows a service's address, its users and its published ports", () => {
  const port = { port: 16379, app_port: 6379, node: "n1", address: "10.0.0.1:16379", state: "open", detail: "" };
  const closed = { ...port, node: "n2", address: null, state: "closed", detail: "n2 is down" };
  const published = [port, { ...port, protocol: "udp" }, closed];
  const app: object = { name: "cache", kind: "service", port: 6379, uses: [], used_by: ["shop"], published };
  render(<NetworkTab app={app as App} />);
  expect(document.body.textContent).toContain("Addresscache:6379Used byshop");
  expect(rows().slice(1)).toEqual([
    "n110.0.0.1:16379Open",
    "n110.0.0.1:16379 (UDP)Open",
    "n2Port 16379Closedn2 is down",
  ]);
});

it("shows why a worker cannot reach a service, and gives the worker no address", () => {
  const uses = [
    { host: "redis", app: "cache", port: 6379, problem: "" },
    { host: "mail", app: "mail", port: null, problem: "does not exist" },
  ];
  render(<NetworkTab app={{ name: "jobs", kind: "worker", port: null, uses } as App} />);
  expect(rows().slice(1)).toEqual(["cacheredis:6379Available", "mail–Unavailablemail does not exist"]);
  expect(document.body.textContent).not.toContain("Private address");
});

it("is left out for an app without connections", () => {
  const apps = [
    { kind: "web", uses: [], used_by: [] },
    { kind: "web", uses: [], used_by: ["a"] },
  ];
  expect([...apps, { kind: "service" }].map((app) => hasNetwork(app as App))).toEqual([false, true, true]);
});
