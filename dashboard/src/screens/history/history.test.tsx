/** The history on a project's screen, with its real stores. The node's responses and the live topics are doubles. */

import { cleanup, render, screen, waitFor } from "@testing-library/react";
import { userEvent } from "@testing-library/user-event";
import { afterEach, beforeEach, expect, it, vi } from "vitest";

import { api } from "@/api/client";
import { useConnection } from "@/live/connection";
import { forPage, releasesOf } from "@/screens/history/wording";
import { useChanges } from "@/screens/projects/changes";
import { ProjectScreen } from "@/screens/projects/ProjectScreen";
import { useSession } from "@/session/session";
import type { AppHistory, ProjectCheckpoint, ProjectLine, ProjectRollback } from "@sdk/schema";

const live = vi.hoisted(() => ({
  apps: [{ name: "shop-web", compose_project: "shop", state: "stable", release: 2, replicas: 1, healthy: 1, urls: [] }],
}));
vi.mock("@/live/topics", () => ({
  useLive: (topic: string) => (topic === "apps" ? { data: live } : {}),
  watchLive: () => () => undefined,
  subscribe: vi.fn(),
}));

const CHECKPOINT: ProjectCheckpoint = {
  number: 3,
  created_at: "2027-01-01T00:00:00Z",
  before: "daily",
  title: "daily",
  releases: { "shop-web": 1 },
  data: ["the bucket shop"],
  gaps: ["the snapshot of shop-web is gone"],
};
const HISTORY: AppHistory = {
  name: "shop",
  apps: ["shop-web"],
  checkpoints: [CHECKPOINT],
  default: 3,
  unconfirmed_secrets: [],
  unconfirmed: [],
};
const PLAN: ProjectRollback = {
  ...{ name: "shop", checkpoint: CHECKPOINT, checkpoints: [CHECKPOINT], losses: [], warnings: [] },
  ...{ volumes: [], databases: [], tables: ["shop-web"], buckets: ["shop"], secrets: ["shop-web/KEY"] },
  services: [{ app: "shop-db", action: "create", release: 1, to: 1, changes: [] }],
};

let responses: Record<string, unknown>;
let requests: { route: string; body?: unknown; params?: unknown }[];

beforeEach(() => {
  responses = { "GET checkpoints": HISTORY, "GET restore": PLAN };
  [requests, location.hash] = [[], ""];
  useChanges.setState(new Map(), true);
  useSession.setState({ phase: "signed-in", scopes: ["admin"] });
  useConnection.setState({ phase: "live", origin: "http://localhost:1", node: "n1" });
  for (const method of ["GET", "POST"] as const) {
    const respond = (path: string, options: object) => {
      const route = `${method} ${path.replace("/v1/apps/{name}/", "")}`;
      requests.push({ route, ...options });
      return Promise.resolve({ data: responses[route] });
    };
    vi.spyOn(api, method).mockImplementation(respond as never);
  }
});
afterEach(cleanup);

function lastLine(line: Partial<ProjectLine>) {
  const blank = { text: "", service: null, deploy: null, outcome: "healthy", services: [], notes: [], warnings: [] };
  return new Response(JSON.stringify({ ...blank, ...line })).body;
}

const show = () => render(<ProjectScreen params={{ name: "shop" }} />);
const lastBody = (route: string) => requests.findLast((request) => request.route === route)?.body;

async function click(name: string) {
  const button = await screen.findByRole<HTMLButtonElement>("button", { name }, { timeout: 10_000 });
  await waitFor(() => expect(button.disabled).toBe(false));
  await userEvent.click(button);
}

it("shows the plan of a restore, sends the choices, and undoes it with one click", async () => {
  show();
  await click("Restore checkpoint 3");
  const effects = await screen.findByRole("list", { name: "Effects" });
  expect([...effects.children].map((item) => item.textContent)).toEqual([
    "shop-db comes back with release 1",
    "these secrets differ, and return to their earlier values: shop-web/KEY",
    "this data is restored: the tables of shop-web, the bucket shop",
  ]);
  await userEvent.click(screen.getByRole("checkbox", { name: /Keep the present secrets/ }));
  responses["POST restore"] = lastLine({ checkpoint: 4, keep_data: true });
  await click("Restore");
  await screen.findByText("shop is restored");
  expect(lastBody("POST restore")).toEqual({ to: 3, keep_data: false, keep_secrets: true });

  responses["POST restore"] = lastLine({ checkpoint: 5 });
  await click("Undo the restore");
  await screen.findByText("Checkpoint 5 has the state from before.");
  expect(lastBody("POST restore")).toEqual({ to: 4, keep_data: true });
});

it("marks an incomplete checkpoint, and does not offer to undo it", async () => {
  show();
  responses["POST checkpoints"] = lastLine({ outcome: "failed", checkpoint: 4 });
  await click("Take a checkpoint");
  await screen.findByText("Checkpoint 4 of shop is incomplete");
  expect(screen.queryByRole("button", { name: /Review|Undo/ })).toBeNull();
  expect(screen.getByRole("list", { name: "Checkpoints" }).textContent).toMatch(/Incomplete.*snapshot of shop-web/);
});

it("clones with only the secrets that were checked, and goes to the copy", async () => {
  responses["POST clone/plan"] = { apps: { "shop-web": "shop-copy-web" }, secrets: ["MAIL", "PAY"], notes: [] };
  responses["POST clone"] = lastLine({});
  show();
  await click("Clone checkpoint 3");
  await userEvent.click(await screen.findByRole("checkbox", { name: "Keep the value of MAIL" }));
  await click("Clone");
  await waitFor(() => expect(location.hash).toBe("#/projects/shop-copy"));
  expect(lastBody("POST clone")).toEqual({ name: "shop-copy", to: 3, keep_secrets: ["MAIL"] });
});

it("does not offer to change a secret that the original shares", async () => {
  responses["GET checkpoints"] = { ...HISTORY, unconfirmed: [{ app: "shop-web", name: "PAY", shared: true }] };
  show();
  await click("Keep PAY");
  expect(lastBody("POST confirmed-secrets")).toEqual({ secrets: ["PAY"] });
  expect(screen.queryByRole("button", { name: "Change PAY" })).toBeNull();
});

it("names the apps of a checkpoint only for a project", () => {
  expect(releasesOf("shop-web", CHECKPOINT)).toBe("Release 1");
  expect(releasesOf("shop", CHECKPOINT)).toBe("shop-web at release 1");
});

it("replaces the commands that have a button, and keeps other warnings", () => {
  const texts = [
    "the worker w stays stopped; `freecloud apps start w` starts it",
    "w: it is stopped; start it with `freecloud apps start w`",
    "w: see `freecloud apps why w`",
  ];
  expect(forPage(texts)).toEqual(["the worker w stays stopped until you press Start on its screen", texts[2]]);
});
