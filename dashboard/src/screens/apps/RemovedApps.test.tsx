/** The list of removed apps. The node's responses and the live topics are doubles. */

import { cleanup, render, screen, waitFor } from "@testing-library/react";
import { userEvent } from "@testing-library/user-event";
import { afterEach, expect, it, vi } from "vitest";

import { api } from "@/api/client";
import { useConnection } from "@/live/connection";
import { removedAppsOf, reuseQuestion } from "@/screens/apps/kept";
import { RemovedAppsCard } from "@/screens/apps/RemovedApps";
import { useSession } from "@/session/session";
import type { KeptApp } from "@sdk/schema";

vi.mock("@/live/topics", () => ({ useLive: (topic: string) => (topic === "apps" ? { data: { apps: [] } } : {}) }));
afterEach(cleanup);

const BLOG: KeptApp = {
  name: "blog",
  project: null,
  entry: null,
  removed_at: null,
  data: [
    { kind: "volume", name: "blog/data", text: "the volume blog/data", used_by: [], purged: true },
    { kind: "bucket", name: "media", text: "the bucket media", used_by: ["shop"], purged: false },
  ],
  secrets: ["KEY"],
  settings: [],
  answers: {},
};

it("shows what a purge deletes and keeps, and deletes only after the name is typed", async () => {
  useSession.setState({ phase: "signed-in", scopes: ["admin"] });
  useConnection.setState({ phase: "live", origin: "http://localhost:1", node: "n1" });
  let apps = [BLOG];
  const purge = (_: string, { params }: { params: { query?: object } }) => {
    if (!params.query) apps = [];
    return Promise.resolve({ data: { name: "blog", done: !params.query, apps: [BLOG] } });
  };
  vi.spyOn(api, "GET").mockImplementation((() => Promise.resolve({ data: { apps, restorable: [] } })) as never);
  vi.spyOn(api, "DELETE").mockImplementation(purge as never);
  render(<RemovedAppsCard />);
  await screen.findByText("the volume blog/data; the bucket media; the secret KEY");

  await userEvent.click(screen.getByRole("button", { name: "Purge blog" }));
  const effects = await screen.findByRole("list", { name: "Effects" });
  expect([...effects.children].map((item) => item.textContent)).toEqual([
    "Deletes the volume blog/data",
    "Keeps the bucket media, which is also used by shop",
    "Deletes the secret KEY of blog",
  ]);
  const submit = screen.getByRole<HTMLButtonElement>("button", { name: "Delete permanently" });
  expect([submit.disabled, apps.length]).toEqual([true, 1]);
  await userEvent.type(screen.getByLabelText("Type blog to confirm"), "blog");
  await userEvent.click(submit);
  await waitFor(() => expect(screen.queryByText("Removed apps")).toBeNull());
});

it("lists each removed app once, whether it has data, a checkpoint or both", () => {
  const site = { name: "site", apps: ["api", "blog"], checkpoint: 2, removed_at: "2027-01-01T00:00:00Z" };
  const rows = removedAppsOf({ apps: [BLOG, { ...BLOG, name: "old" }], restorable: [site] });
  expect(rows.map(({ name, kept, restorable }) => [name, !!kept, restorable?.name])).toEqual([
    ["api", false, "site"],
    ["blog", true, "site"],
    ["old", true, undefined],
  ]);
});

it("makes a deploy ask only if something was kept", () => {
  expect([reuseQuestion("blog", undefined), reuseQuestion("blog", [])]).toEqual([undefined, undefined]);
  expect(reuseQuestion("blog", [BLOG])?.reason).toContain("gets back the volume blog/data");
});
