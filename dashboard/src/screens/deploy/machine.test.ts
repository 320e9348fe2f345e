// @vitest-environment node
import { describe, expect, test } from "vitest";

import type { App, DeployLine } from "@sdk/schema";

import { type Draft, initial, reduce, type Review, textOf, type Wizard, type WizardEvent } from "./machine";
import { NEW_RUN, OUTPUT_LINES_MAX, resultOf, withApp, withLine } from "./run";
import { choiceOf } from "./source/fixtures";
import { openProject } from "./source/project";

const TEXT = "name: shop\n# why\ncommand: run\nreplicas: 2\n";
const draft: Draft = { path: "app.yaml", original: TEXT, base: TEXT, edits: {} };
const project = await openProject(choiceOf({ "app.yaml": TEXT }));
const review = { name: "shop", secrets: { shared: ["KEY"], own: [], kept: [] }, risks: [] } as unknown as Review;

function after(state: Wizard, ...events: WizardEvent[]): Wizard {
  return events.reduce(reduce, state);
}

const opened = after(initial(), { type: "opened", project, draft });
const planned = after(
  opened,
  { type: "checked", draft, checked: { name: "shop", missing: ["KEY"], present: [], own: [] } },
  { type: "secrets", change: { kind: "shared", name: "KEY", value: "hunter2" } },
  { type: "planned", draft, review },
);
const running = after(planned, { type: "started" });

describe("the wizard", () => {
  test("cannot skip a step, and drops the review on the way back", () => {
    expect(after(opened, { type: "back", step: "secrets" }, { type: "started" })).toBe(opened);
    expect(after(planned, { type: "back", step: "settings" })).toMatchObject({ step: "settings", review: undefined });
  });

  test("pulls only for the review in which that was chosen", () => {
    const chosen = after(planned, { type: "pull", pull: true });
    expect(after(chosen, { type: "started" }).review?.pull).toBe(true);
    expect(after(chosen, { type: "planned", draft, review }).review?.pull).toBeUndefined();
  });

  test("starts only when each risk is accepted, and asks again after a new review", () => {
    const risky: WizardEvent = { type: "planned", draft, review: { ...review, risks: [{ label: "R", reason: "" }] } };
    const accept: WizardEvent = { type: "accepted", label: "R", isAccepted: true };
    expect(after(planned, risky, { type: "started" }).step).toBe("review");
    expect(after(planned, risky, accept, { type: "started" }).step).toBe("deploy");
    expect(after(planned, risky, accept, risky, { type: "started" }).step).toBe("review");
  });

  test("keeps a running deploy, which can be cancelled only before it changes anything", () => {
    expect(after(running, { type: "reset", target: "x" }, { type: "back", step: "source" })).toBe(running);
    expect(after(running, { type: "cancelled" }).step).toBe("review");
    const storing: WizardEvent = { type: "progress", run: { ...NEW_RUN, stage: "secrets" } };
    expect(after(running, storing, { type: "cancelled" }).step).toBe("deploy");
  });

  test("forgets the values of secrets once they are stored", () => {
    const state = after(running, { type: "secrets-stored" });
    expect([state.secrets.shared.size, state.checked?.missing, state.checked?.present]).toEqual([0, [], ["KEY"]]);
  });

  test("restores a key in its place when a cleared field is filled again", () => {
    const state = after(
      opened,
      { type: "edited", edits: { command: "" } },
      { type: "edited", edits: { command: "go" } },
    );
    expect(state.draft && textOf(state.draft)).toBe(TEXT.replace("run", "go"));
  });

  test("keeps edits and secrets for the same project, and not for another", async () => {
    const failed: WizardEvent = { type: "progress", run: { ...NEW_RUN, result: resultOf("failed", "") } };
    const edited = after(running, failed, { type: "back", step: "settings" }, { type: "edited", edits: { name: "b" } });
    const same = after(edited, { type: "opened", project: await openProject(choiceOf({ a: "" })), draft });
    expect([same.draft?.edits, same.secrets.shared.size, same.project?.id]).toEqual([{ name: "b" }, 1, project.id]);
    const other = after(edited, { type: "opened", project: await openProject(choiceOf({ a: "" }, "blog")), draft });
    expect([other.draft?.edits, other.secrets.shared.size]).toEqual([{}, 0]);
  });
});

describe("a run", () => {
  const line = { app: "shop", release: 2, text: "shop: building", outcome: null, output: [] } as unknown as DeployLine;

  test("bounds the output, and does not repeat it in the log", () => {
    const output = Array.from({ length: OUTPUT_LINES_MAX + 5 }, (_, number) => String(number));
    const run = withLine(NEW_RUN, { ...line, output });
    expect([run.status, run.output.length, run.droppedLines]).toEqual(["building", OUTPUT_LINES_MAX, 5]);
    expect(withLine(run, { ...line, outcome: "failed", log: [...output.slice(-2), "crash"] }).result?.log).toEqual([
      "crash",
    ]);
  });

  test.each([
    [{ release: 1, state: "stable", releases: [{ release: 1, bundle: "ours" }] }, undefined],
    [{ release: 2, state: "stable", releases: [{ release: 2, bundle: "theirs" }] }, undefined],
    [{ release: 2, state: "rolling" }, undefined],
    [{ release: 2, state: "stable" }, "healthy"],
    [{ release: 2, state: "failed" }, "failed"],
    [{ release: 1, state: "stable" }, "rolled-back"],
    [{ release: 3, state: "stable" }, "unknown"],
  ])("without its stream, takes the app %j to mean %s", (fields, outcome) => {
    const app = { placed: [], releases: [{ release: 2, bundle: "ours" }], ...fields } as unknown as App;
    expect(withApp(NEW_RUN, app, { bundle: "ours", after: 1 }).result?.outcome).toBe(outcome);
  });
});
