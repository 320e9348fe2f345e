/** The screens with their real stores. The node's responses and the live topics are doubles. */

import { act, cleanup, render, screen, waitFor } from "@testing-library/react";
import { userEvent } from "@testing-library/user-event";
import type { ReactNode } from "react";
import { afterEach, beforeEach, expect, it, vi } from "vitest";

import { api } from "@/api/client";
import { useConnection } from "@/live/connection";
import { INSTALLED, question, refusal, WIKI } from "@/screens/catalog/fixtures";
import { InstallScreen, useForms } from "@/screens/catalog/InstallScreen";
import { useChanges } from "@/screens/projects/changes";
import { ProjectScreen } from "@/screens/projects/ProjectScreen";
import { useSession } from "@/session/session";
import type { CatalogUpdate, ProjectCheckpoint, ProjectLine, ProjectRollback } from "@sdk/schema";

const APP = { name: "wiki", installation: "wiki", state: "stable", release: 1, replicas: 1, healthy: 1, urls: [] };
const live = vi.hoisted(() => ({ apps: [] as object[] }));
vi.mock("@/live/topics", () => ({
  useLive: (topic: string) => (topic === "apps" ? { data: live } : {}),
  watchLive: () => () => undefined,
  subscribe: vi.fn(),
}));

const PASSWORD = "/v1/installations/{name}/password";
const UPDATE = "/v1/installations/{name}/update";
const ROLLBACK = "/v1/projects/{name}/rollback";

/** The responses, by method and path. An error is thrown. */
let responses: Record<string, unknown>;
let requests: { route: string; body?: unknown; params?: unknown }[];

beforeEach(() => {
  responses = {
    "GET /v1/catalog": { entries: [WIKI], installations: [] },
    "GET /v1/installations/{name}": INSTALLED,
    "GET /v1/apps/{name}/checkpoints": { name: "wiki", apps: ["wiki"], checkpoints: [], unconfirmed: [] },
    [`GET ${PASSWORD}`]: { password: "Xk4m-9pQr" },
  };
  [requests, live.apps, location.hash] = [[], [], ""];
  useChanges.setState(new Map(), true);
  useForms.setState(new Map(), true);
  useSession.setState({ phase: "signed-in", scopes: ["admin"] });
  useConnection.setState({ phase: "live", origin: "http://localhost:1", node: "n1" });
  for (const method of ["GET", "POST"] as const) {
    const respond = (path: string, options: object) => {
      const route = `${method} ${path}`;
      requests.push({ route, ...options });
      const data = responses[route];
      return data instanceof Error ? Promise.reject(data) : Promise.resolve({ data });
    };
    vi.spyOn(api, method).mockImplementation(respond as never);
  }
});
afterEach(cleanup);

function stream(...lines: Partial<ProjectLine>[]) {
  const blank = { text: "", service: null, deploy: null, outcome: null, services: [], notes: [], warnings: [] };
  return new Response(lines.map((line) => JSON.stringify({ ...blank, ...line })).join("\n")).body;
}

function show(page: ReactNode) {
  cleanup();
  render(page);
}

const showForm = () => show(<InstallScreen params={{ entry: "wiki" }} />);
const showProject = () => show(<ProjectScreen params={{ name: "wiki" }} />);
const sent = (route: string) => requests.filter((request) => request.route === route);

async function click(name: string) {
  const find = () => screen.getByRole<HTMLButtonElement>("button", { name });
  await waitFor(() => expect(find().disabled).toBe(false));
  await userEvent.click(find());
}

it("shows an entry's texts as text", async () => {
  showForm();
  await screen.findByRole("heading", { name: "<b>Wiki</b>" });
  expect(document.body.textContent).toContain("<img src=x>");
  expect(document.querySelector("b, img, a[href^=javascript]")).toBeNull();
});

it("shows a refusal beside its field, and focuses that", async () => {
  showForm();
  responses["POST /v1/installations"] = refusal("catalog.answer", "invalid answer for USER_MAIL", "it has no @");
  await click("Install");
  const field = await screen.findByRole("textbox", { name: "Value of USER_MAIL", description: "it has no @" });
  await waitFor(() => expect(document.activeElement).toBe(field));
  expect(screen.queryByRole("alert")).toBeNull();

  responses["POST /v1/installations"] = refusal("catalog.data-exists", "a removed app left a volume");
  await click("Install");
  await userEvent.click(await screen.findByRole("checkbox", { name: /left a volume/ }));
  responses["POST /v1/installations"] = refusal("no-quorum", "the mesh has no quorum");
  await click("Install");
  expect((await screen.findByRole("alert")).textContent).toBe("the mesh has no quorum");
  expect(sent("POST /v1/installations").at(-1)?.body).toMatchObject({ name: "wiki", reuse_data: true });
  expect([useChanges.getState().size, location.hash]).toEqual([0, ""]);
});

it("offers a removed program's data with the answers that belong to it", async () => {
  const data = [{ text: "the volume wiki/data" }];
  const kept = { name: "wiki", entry: "wiki", data, secrets: [], settings: ["env.USER"], answers: { USER: "ada" } };
  responses["GET /v1/removed-apps"] = { apps: [kept], restorable: [] };
  responses["POST /v1/installations"] = refusal("no-quorum", "the mesh has no quorum");
  showForm();
  const reuse = await screen.findByRole<HTMLInputElement>("checkbox", { name: /still has the volume wiki\/data/ });
  const user = screen.getByLabelText<HTMLInputElement>("Value of USER");
  expect([reuse.checked, user.value]).toEqual([true, "ada"]);
  await click("Install");
  expect(sent("POST /v1/installations").at(-1)?.body).toEqual({
    entry: "wiki",
    name: "wiki",
    answers: {},
    reuse_data: true,
  });
  await userEvent.click(reuse);
  expect(user.value).not.toBe("ada");
});

it("keeps the answers after a failed install, and forgets them after a successful one", async () => {
  showForm();
  await userEvent.type(await screen.findByLabelText("Value of USER"), "2");
  responses["POST /v1/installations"] = stream({ outcome: "failed", text: "the download failed" });
  await click("Install");
  await waitFor(() => expect(location.hash).toBe("#/projects/wiki"));
  showProject();
  expect((await screen.findByRole("alert")).textContent).toBe("The install of wiki failedthe download failed");
  screen.getByRole("link", { name: "Back to the form" });

  showForm();
  responses["POST /v1/installations"] = stream({ text: "building" }, { outcome: "healthy" });
  await click("Install");
  await waitFor(() => expect(useForms.getState().size).toBe(0));
  expect(sent("POST /v1/installations").at(-1)?.body).toMatchObject({ answers: { USER: "owner2" } });
  live.apps = [APP];
  showProject();
  await screen.findByRole("heading", { name: "Sign in to Wiki" });
  expect(document.body.textContent).toMatch(/wiki is installed.*wiki.localhost:1\/login.*owner.*15 minutes of writes/);
});

it("does not claim an outcome when the progress ends early", async () => {
  showForm();
  responses["POST /v1/installations"] = stream({ text: "building" });
  await click("Install");
  showProject();
  await screen.findByText("The outcome of the install of wiki is not known");
});

it("requests the password only on a click, and only with the admin scope", async () => {
  live.apps = [APP];
  showProject();
  await screen.findByRole("button", { name: "Show password" });
  expect(sent(`GET ${PASSWORD}`)).toHaveLength(0);
  await click("Show password");
  await screen.findByText("Xk4m-9pQr");

  act(() => useSession.setState({ scopes: ["deploy"] }));
  await click("Show password");
  expect(screen.queryByText("Xk4m-9pQr")).toBeNull();
  expect(sent(`GET ${PASSWORD}`)).toHaveLength(1);
});

it("previews an update, and leads from its failure to the checkpoint that the node names", async () => {
  live.apps = [APP];
  responses[`POST ${UPDATE}/plan`] = {
    ...{ name: "wiki", title: "Wiki", old_version: "1.0", new_version: "2.0", is_current: false, changes: [] },
    ...{ kept: ["env.USER"], saved: ["the volume wiki/data"], not_saved: [], questions: [question("THEME")] },
  } satisfies CatalogUpdate;
  responses[`POST ${UPDATE}`] = refusal("catalog.answer", "invalid answer for THEME", "it is empty");
  showProject();
  await click("Review the update");
  await click("Update");
  await userEvent.type(await screen.findByRole("textbox", { description: "it is empty" }), "dark");
  expect(screen.getByRole("dialog").textContent).toMatch(/Wiki 1.0.*Wiki 2.0.*env.USER.*the volume wiki\/data/);
  expect(screen.queryByRole("alert")).toBeNull();

  responses[`POST ${UPDATE}`] = stream({ outcome: "failed", checkpoint: 3 });
  await click("Update");
  expect(sent(`POST ${UPDATE}`).at(-1)?.body).toEqual({ answers: { THEME: "dark" } });

  const checkpoint: ProjectCheckpoint = {
    ...{ number: 3, created_at: "2027-01-01T00:00:00Z", before: "deploy", title: "before a deploy" },
    ...{ releases: { wiki: 1 }, data: ["the volumes of wiki"], gaps: [] },
  };
  responses[`GET ${ROLLBACK}`] = {
    ...{ name: "wiki", checkpoint, checkpoints: [checkpoint], services: [], volumes: [], warnings: [] },
    ...{ databases: [], tables: [], buckets: [], secrets: [] },
    losses: ["everything written to wiki/data is undone"],
  } satisfies ProjectRollback;
  responses[`POST ${ROLLBACK}`] = stream({ outcome: "healthy", checkpoint: 4 });
  await click("Review the rollback");
  await screen.findByText("everything written to wiki/data is undone");
  expect(sent(`GET ${ROLLBACK}`)).toMatchObject([{ params: { query: { to: 3 } } }]);
  expect(sent(`POST ${ROLLBACK}`)).toHaveLength(0);
  await click("Roll back");
  await screen.findByText("wiki is rolled back");
  expect(sent(`POST ${ROLLBACK}`)).toMatchObject([{ body: { to: 3, keep_data: false } }]);
});
