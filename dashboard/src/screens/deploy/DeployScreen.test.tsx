/** The screen with its real store and packing. The node's responses and the live topics are doubles. */

import { Blob as NodeBlob } from "node:buffer";

import { act, cleanup, render, screen, waitFor } from "@testing-library/react";
import { userEvent } from "@testing-library/user-event";
import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { ApiError, localError } from "@/api/errors";
import { useConnection } from "@/live/connection";
import { subscribe } from "@/live/topics";
import { useSession } from "@/session/session";
import type { App, DeployLine, Detection, Secrets } from "@sdk/schema";
import type { DetectRequest } from "@sdk/source/detect";
import { readManifest } from "@sdk/source/manifest";

import { DeployScreen } from "./DeployScreen";
import { initial, textOf } from "./machine";
import { node } from "./node";
import { choiceOf, type Files } from "./source/fixtures";
import { enterScreen, openSource, useWizard } from "./store";

vi.mock("@/live/topics", () => ({ useLive: () => ({}), watchLive: () => () => undefined, subscribe: vi.fn() }));
vi.stubGlobal("Blob", NodeBlob);

const MANIFEST = "name: shop\ncommand: run\n";
const LINE: DeployLine = {
  app: "shop",
  release: 1,
  text: "",
  outcome: null,
  urls: [],
  debts: [],
  warnings: [],
  log: [],
  log_at: [],
  output: [],
};

let apps: Partial<App>[];
let stored: Secrets;
let changes: string[];

function detection({ name, process, database }: DetectRequest): Detection {
  const app = name ?? (process ? `shop-${process}` : "shop");
  const choices = database === false ? [] : [{ key: "database", value: process ? "shop" : "true", reason: "a driver" }];
  const kind = process ? "kind: worker\n" : "";
  const manifest = `name: ${app}\ncommand: run\n${kind}${choices.map(({ key, value }) => `${key}: ${value}\n`).join("")}`;
  const rest = { summary: "a Flask app", processes: ["web", "worker"], warnings: [], wanted: [] };
  return { ...rest, manifest, name: app, main_app: process ? "shop" : null, choices };
}

beforeEach(() => {
  [apps, stored, changes] = [[], { secrets: [], app_secrets: [] }, []];
  useWizard.setState(initial(), true);
  useSession.setState({ phase: "signed-in", scopes: ["deploy"] });
  useConnection.setState({ phase: "live", origin: "http://localhost:1", node: "n1" });
  const answer = <T,>(change: string, response: T) => Promise.resolve((changes.push(change), response));
  Object.assign(node, {
    detect: (request) => Promise.resolve(detection(request)),
    check: (text) =>
      Promise.resolve({
        name: readManifest(text)?.value("name") ?? "",
        source: ".",
        replicas: 1,
        stores_settings: true,
        stores_commits: true,
      }),
    plan: () => Promise.resolve({ steps: [], reasons: [], changes: [] }),
    secrets: () => Promise.resolve(stored),
    findApp: (name) => Promise.resolve(apps.find((app) => app.name === name) as App | undefined),
    setSecret: (name, value) => answer(`mesh ${name}=${value}`, { name }),
    setAppSecrets(app, values, _, { dryRun }) {
      const response = { app, stored: Object.keys(values), names: Object.keys(values), warnings: [] };
      return dryRun ? Promise.resolve(response) : answer(`app ${JSON.stringify(values)}`, response);
    },
    upload: (archive) => answer("upload", { bundle: "ours", size_bytes: archive.size }),
    async *deploy() {
      yield await answer("deploy", { ...LINE, outcome: "healthy" as const, urls: ["http://shop.localhost/"] });
    },
  } satisfies Partial<typeof node>);
});
afterEach(cleanup);

async function open(files: Files) {
  const view = render(<DeployScreen />);
  await act(() => openSource(choiceOf(files)));
  return view;
}

async function click(...names: string[]) {
  for (const name of names) {
    const find = () =>
      screen.getAllByRole("button", { name }).filter((button) => !button.closest("ol"))[0] ?? screen.getByText("-");
    await userEvent.click(await waitFor(find, { timeout: 30_000 }));
  }
}

const find = (text: string | RegExp) => screen.findByText(text, {}, { timeout: 30_000 });
const shownCommand = () => document.querySelector("[data-copy=command]")?.textContent;

test("secrets are stored after the confirmation and the upload, and are never in the document", async () => {
  await open({ "app.yaml": `${MANIFEST}secrets: [KEY]\n`, ".env": "KEY=hunter2\nMODE=hunter3\n" });
  await click("Continue", "Import .env");
  await screen.findByDisplayValue("MODE");
  await click("Add a secret");
  await userEvent.keyboard("CERT{Tab}");
  await userEvent.paste("hunter\r\n4\r\n");
  expect(new XMLSerializer().serializeToString(document.body)).not.toContain("hunter");
  await click("Review");
  await find("Plan for shop");
  expect(shownCommand()).toBe(
    "freecloud secrets set KEY &&\nfreecloud secrets set CERT --app shop --pending &&\nfreecloud deploy --env-file .env",
  );
  expect(changes).toEqual([]);
  await click("Deploy shop");
  await find("shop is deployed");
  expect(changes).toEqual(["upload", "mesh KEY=hunter2", 'app {"MODE":"hunter3","CERT":"hunter\\n4\\n"}', "deploy"]);
});

test("form edits appear in the YAML, and the command asks to save them", async () => {
  await open({ "app.yaml": `# ours\n${MANIFEST}` });
  await userEvent.type(screen.getByLabelText("Replicas"), "3");
  await userEvent.selectOptions(screen.getByLabelText("Type"), "static");
  await userEvent.selectOptions(screen.getByLabelText("Type"), "worker");
  await click("YAML");
  expect(screen.getByRole<HTMLTextAreaElement>("textbox").value).toBe(`# ours\n${MANIFEST}replicas: 3\nkind: worker\n`);
  await click("Continue", "Review");
  await find(/^Save the settings as app.yaml/);
});

test("edits are sent with the unedited manifest, so that the node keeps them", async () => {
  const deploy = vi.spyOn(node, "deploy");
  await open({ "app.yaml": MANIFEST });
  await userEvent.type(screen.getByLabelText("Memory"), "1Gi");
  await click("Continue", "Review", "Deploy shop");
  await find("shop is deployed");
  expect(deploy).toHaveBeenCalledWith(
    `${MANIFEST}resources: {memory: 1Gi}\n`,
    "ours",
    expect.anything(),
    MANIFEST,
    expect.objectContaining({ replace: false }),
  );
});

test("a project that cannot be detected can be given a command", async () => {
  const problem = { type: "", status: 400, code: "detect.unknown", title: "found no app to deploy" };
  node.detect = () => Promise.reject(new ApiError(problem));
  await open({ "main.go": "" });
  await find(problem.title);
  await userEvent.type(screen.getByLabelText("Start command"), "go run .");
  await click("Continue", "Review");
  await find("Plan for shop");
  expect(useWizard.getState().review?.manifest).toMatch(
    /^name: shop\ncommand: go run \.\n# detected in project \w+\n$/,
  );
});

test("a detected app with a DATABASE_URL of its own gets no built-in database", async () => {
  await open({ "app.py": "", ".env": "DATABASE_URL=postgres://db.example.com/shop" });
  await click("Continue", "Import .env");
  await screen.findByDisplayValue("DATABASE_URL");
  await click("Review");
  await find(/shop gets no built-in database/);
  expect(useWizard.getState().review?.manifest).not.toContain("database");
});

test("a manifest cannot move an app away from its own database", async () => {
  stored.app_secrets = [{ app: "shop", name: "DATABASE_URL", updated_at: "", pending: false }];
  await open({ "app.yaml": `${MANIFEST}database: true\n` });
  await click("Continue");
  await find(/would move shop to another database/);
});

test("a further process shares the database of another project only when asked", async () => {
  apps = [{ name: "shop", database: "shop", project: "other", releases: [], settings: [] }];
  await open({ Procfile: "" });
  await userEvent.selectOptions(screen.getByLabelText("Procfile process"), "worker");
  await screen.findByDisplayValue("shop-worker");
  await click("Continue", "Review");
  await find("Share the database of shop");
  expect(screen.getByRole<HTMLButtonElement>("button", { name: "Deploy shop-worker" }).disabled).toBe(true);
  expect(shownCommand()).toBe("freecloud deploy --process worker");
});

test("the app of another project is replaced only when asked, although a manifest names it", async () => {
  const { check } = node;
  node.check = (text, claim) => (claim ? Promise.reject(localError("app.other-project", "taken")) : check(text));
  const deploy = vi.spyOn(node, "deploy");
  await open({ "app.yaml": MANIFEST });
  await click("Continue", "Review");
  const risk = await find("Replace shop with this project");
  expect(screen.getByRole<HTMLButtonElement>("button", { name: "Deploy shop" }).disabled).toBe(true);
  await userEvent.click(risk);
  await click("Deploy shop");
  await find("shop is deployed");
  expect(deploy.mock.lastCall?.[4]?.replace).toBe(true);
});

/** Open a project as the Deploy button of an app does. */
async function openFor(app: string, files: Files) {
  enterScreen(app);
  await openSource(choiceOf(files));
  render(<DeployScreen />);
}

test("a redeploy of a further process chooses that process", async () => {
  apps = [{ name: "shop-worker", kind: "worker", releases: [], settings: [] }];
  await openFor("shop-worker", { Procfile: "" });
  await click("Continue", "Review");
  await find("Plan for shop-worker");
  expect(useWizard.getState().review).toMatchObject({ risks: [] });
  expect(useWizard.getState().review?.manifest).toContain("kind: worker");
});

test("a web service becomes a worker only when asked", async () => {
  apps = [{ name: "shop", kind: "web", releases: [], settings: [] }];
  await openFor("shop", { Procfile: "" });
  await userEvent.selectOptions(screen.getByLabelText("Procfile process"), "worker");
  await waitFor(() => expect(useWizard.getState().draft?.process).toBe("worker"));
  await click("Continue", "Review");
  await find("Turn shop into a worker");
  expect(screen.getByRole<HTMLButtonElement>("button", { name: "Replace shop" }).disabled).toBe(true);
});

test("an abandoned redeploy does not lend its app to another project", async () => {
  await openFor("payments", { "app.py": "" });
  expect(useWizard.getState().target).toBe("payments");
  await act(() => openSource(choiceOf({ "app.py": "" }, "blog")));
  expect(useWizard.getState()).toMatchObject({ target: null, draft: { edits: {} } });
});

test("the command names no file whose variables were changed, and warns that it uploads that file", async () => {
  await open({ "app.yaml": MANIFEST, ".env": "KEY=development\nMODE=1\n" });
  await click("Continue", "Import .env");
  await screen.findByDisplayValue("MODE");
  await click("Remove secret 1", "Review");
  await find(/the command uploads \.env\./);
  expect(shownCommand()).toBe("freecloud secrets set MODE --app shop --pending &&\nfreecloud deploy");
});

test("a sign-in without the deploy scope does not inherit the project and its secrets", async () => {
  await open({ "app.yaml": MANIFEST });
  act(() => useSession.setState({ tokenId: "another" }));
  expect(useWizard.getState().project).toBeDefined();
  act(() => useSession.setState({ scopes: ["read"] }));
  expect(useWizard.getState().project).toBeUndefined();
});

test("an app that appears after the review is not replaced", async () => {
  await open({ "app.yaml": MANIFEST });
  await click("Continue", "Review");
  await find("Plan for shop");
  apps = [{ name: "shop", settings: [], releases: [{ release: 1, bundle: "theirs", created_at: "" }] }];
  await click("Deploy shop");
  await find("shop was deployed after the review");
  expect(changes).toEqual(["upload"]);
});

test("a cancelled upload returns to the review", async () => {
  node.upload = (_, __, signal) =>
    new Promise((_, reject) => signal.addEventListener("abort", () => reject(new Error())));
  await open({ "app.yaml": MANIFEST });
  await click("Continue", "Review", "Deploy shop", "Cancel");
  await find("Plan for shop");
  expect(changes).toEqual([]);
});

test.each(["closes the connection", "hangs"])("a deploy outlives the screen and a node that %s", async (how) => {
  let report: (app: Partial<App>) => void = () => undefined;
  vi.mocked(subscribe).mockImplementation((_, __, { onData }) => ((report = onData as typeof report), () => undefined));
  node.deploy = async function* (_, __, signal) {
    yield { ...LINE, output: ["<b>compiling</b>"] };
    if (how === "hangs") await new Promise((resolve) => signal.addEventListener("abort", resolve));
    throw how === "hangs" ? signal.reason : localError("interrupted", "lost");
  };
  node.logs = async function* () {
    yield await Promise.resolve({ at: "", node: "n2", replica: "shop-1", stream: "stderr", text: "Traceback" });
  };
  const view = await open({ "app.yaml": MANIFEST });
  await click("Continue", "Review", "Deploy shop");
  await find("<b>compiling</b>");
  view.unmount();
  useConnection.setState({ origin: "http://localhost:2", node: "n2" });
  render(<DeployScreen />);
  await find("The connection to n1 was lost during the deploy");
  const releases = [{ release: 1, bundle: "ours", created_at: "" }];
  report({ name: "shop", release: 1, state: "failed", reason: "exit status 1", placed: [], releases });
  await find("exit status 1");
  await find("Traceback");
});

test("a review that was left is not resumed", async () => {
  apps = [{ name: "shop", kind: "web", releases: [], settings: [] }];
  const view = await open({ "app.yaml": MANIFEST });
  await click("Continue", "Review");
  await find("Plan for shop");
  view.unmount();
  render(<DeployScreen />);
  expect(useWizard.getState()).toEqual(initial());
  expect(screen.queryByRole("button", { name: "Replace shop" })).toBeNull();
});

test("the review shows the node the files that it wants, and lists the data that is kept", async () => {
  const plan = { steps: [], reasons: [], changes: [], detached: [] };
  node.plan = (_, __, source) => {
    const path = source?.texts["app.py"];
    if (!path) return Promise.resolve({ ...plan, wanted: ["app.py"] });
    return Promise.resolve({ ...plan, volumes: [{ name: "db", kind: "file", path }], warnings: ["a is outside"] });
  };
  await open({ "app.yaml": MANIFEST, "app.py": "a.db" });
  await click("Continue", "Review");
  await find("a is outside");
  expect(screen.getByRole("list", { name: "Data that is kept" }).textContent).toBe("db keeps the file a.db");
});

test("the form shows the manifest's volumes, and removing the last one does not let the files go", async () => {
  await open({ "app.yaml": `${MANIFEST}volumes:\n  data: var\n` });
  expect(screen.getByRole("list", { name: "Volumes" }).textContent).toContain("data keeps the folder var");
  await click("Remove volume data");
  expect(textOf(useWizard.getState().draft!)).toBe(MANIFEST);
  await userEvent.click(screen.getByLabelText(/files may be deleted/));
  expect(textOf(useWizard.getState().draft!)).toBe(`${MANIFEST}volumes: {}\n`);
});

test("signing out discards the project and its secrets", async () => {
  await open({ "app.yaml": MANIFEST });
  act(() => useSession.setState({ phase: "signed-out" }));
  expect(useWizard.getState()).toEqual(initial());
});

test("a sign-in without the deploy scope is told why it cannot choose a source", () => {
  useSession.setState({ scopes: ["read"] });
  render(<DeployScreen />);
  expect(screen.getByRole("status").textContent).toBe("This sign-in lacks the deploy scope.");
  expect(screen.getByRole("button", { name: "Choose a folder" }).getAttribute("aria-disabled")).toBe("true");
});

function containerDetection(key: string, value: string, end = ""): Detection {
  const manifest = `name: shop\n${key}: ${value}\n${end}`;
  return { ...detection({ folder: "", files: [] }), manifest, processes: [], choices: [{ key, value, reason: "" }] };
}

test("an image is deployed without an upload, and its form has no setting of a process app", async () => {
  node.detect = ({ image = "" }) => Promise.resolve(containerDetection("image", image, "# detected in project ab\n"));
  const deploy = vi.spyOn(node, "deploy");
  render(<DeployScreen />);
  await userEvent.type(screen.getByLabelText("Or run an image"), " acme/shop:1{Enter}");
  await screen.findByLabelText("Port");
  expect([screen.queryByLabelText("Build command"), screen.queryByText("Static site")]).toEqual([null, null]);
  await click("Continue", "Review");
  await find("Plan for shop");
  expect(shownCommand()).toBe("freecloud deploy --image acme/shop:1");
  await click("Deploy shop");
  await find("shop is deployed");
  expect(changes).toEqual(["deploy"]);
  expect(deploy.mock.calls[0]?.slice(0, 2)).toEqual([
    "name: shop\nimage: acme/shop:1\n# detected in project ab\n",
    undefined,
  ]);
});

test("a folder offers its app, its Dockerfile and its compose file, whose questions come before any upload", async () => {
  node.detect = (request) =>
    Promise.resolve(request.dockerfile ? containerDetection("dockerfile", "true") : detection(request));
  node.planProject = ({ folders = {}, variables = {} }) => {
    if (!("KEY" in variables)) return Promise.reject(localError("compose.invalid", "compose.yaml:4: KEY is not set"));
    const choice = "data" in folders ? "import" : null;
    const service = { service: "db", app: "shop-db", exists: false, manifest: "image: db", completes: false };
    return Promise.resolve({
      ...{ project: "shop", files: [], left_out: [], orphans: [], notes: [] },
      services: [{ ...service, secrets: [], after: [], volumes: [], ports: [], files: [] }],
      folders: [{ path: "data", services: ["db"], choice, needs_content: !!choice }],
    });
  };
  node.uploadFolder = () => Promise.resolve((changes.push("folder"), "u1"));
  node.deployProject = async function* ({ bundle, uploads }) {
    changes.push(await Promise.resolve(JSON.stringify({ bundle, uploads })));
    const db = { service: "db", app: "shop-db", release: 1, detail: "it exited", urls: [], published: [] };
    const rest = { project: "shop", text: "db failed", service: null, deploy: null, notes: [], warnings: [] };
    yield { ...rest, outcome: "failed", services: [{ ...db, state: "failed" }] };
  };
  await open({ Procfile: "web: run", Dockerfile: "", "compose.yaml": "./data", "data/rows": "1" });
  expect(screen.getByLabelText("Build command")).toBeTruthy();
  await userEvent.selectOptions(screen.getByLabelText("Deploy from"), "Dockerfile");
  await screen.findByLabelText("Port");
  await userEvent.selectOptions(screen.getByLabelText("Deploy from"), "compose.yaml");
  await find("compose.yaml:4: KEY is not set");
  await userEvent.type(screen.getByLabelText("Variables"), "KEY=1");
  await click("Show the plan", "Deploy shop");
  expect(changes).toEqual([]);
  await userEvent.selectOptions(screen.getByLabelText("What does data hold?"), "import");
  await waitFor(() => expect(shownCommand()).toBe("freecloud deploy --compose --import-folder data"));
  await click("Deploy shop");
  await find("it exited");
  expect(changes).toEqual(["folder", '{"uploads":{"data":"u1"}}']);
});
