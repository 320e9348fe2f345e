import { expect, test } from "vitest";

import type { Secrets } from "@sdk/schema";

import { commandOf, isAutoscaled, NO_DRAFT, requestOf, sizeOf, withAutoscaling, withSetting } from "./draft";
import { variablesOf, withoutVariable, withUndone, withVariable } from "./variables";

const CURRENT = new Map([
  ["command", "python app.py"],
  ["env.MODE", "live"],
]);
const SECRETS: Secrets = {
  secrets: [{ name: "SHARED", apps: ["shop"], updated_at: "" }],
  app_secrets: [
    { app: "shop", name: "KEY", pending: false, updated_at: "" },
    { app: "blog", name: "OTHER", pending: false, updated_at: "" },
  ],
  pending_removals: [{ app: "shop", name: "OLD" }],
};
const KNOWN = variablesOf("shop", CURRENT, SECRETS, NO_DRAFT);

test("typing the current value again is no change", () => {
  const changed = withSetting(NO_DRAFT, CURRENT, "command", "x");
  expect(sizeOf(changed)).toBe(1);
  expect(sizeOf(withSetting(changed, CURRENT, "command", "python app.py"))).toBe(0);
  expect(sizeOf(withSetting(NO_DRAFT, CURRENT, "build", ""))).toBe(0);
});

test("an empty field removes a setting, but is a value of a variable", () => {
  const draft = withSetting(withSetting(NO_DRAFT, CURRENT, "command", ""), CURRENT, "env.MODE", "");
  expect(requestOf(draft)).toMatchObject({ set: { "env.MODE": "" }, remove: ["command"] });
});

test("autoscaling replaces the number of replicas, and switching it back leaves no change", () => {
  const on = withAutoscaling(NO_DRAFT, CURRENT, { "autoscale.max": "3" });
  expect(requestOf(on)).toMatchObject({ set: { "autoscale.max": "3" }, remove: ["replicas"] });
  expect(isAutoscaled(withSetting(on, CURRENT, "autoscale.max", ""), CURRENT)).toBe(true);
  expect(sizeOf(withAutoscaling(on, CURRENT, null))).toBe(0);

  const scaled = new Map([["autoscale.max", "5"]]);
  const off = withAutoscaling(withSetting(NO_DRAFT, scaled, "autoscale.max", "6"), scaled, null);
  expect(requestOf(off)).toMatchObject({ set: {}, remove: ["autoscale"] });
  expect(isAutoscaled(off, scaled)).toBe(false);
});

test("the list has the app's own and shared secrets only", () => {
  expect(KNOWN.map(({ name, kind, pending }) => [name, kind, pending])).toEqual([
    ["KEY", "secret", undefined],
    ["MODE", "plain", undefined],
    ["OLD", "secret", "removal"],
    ["SHARED", "shared", undefined],
  ]);
});

test("a variable that changes its kind replaces the other one, and the command shows no secret", () => {
  let draft = withVariable(NO_DRAFT, CURRENT, KNOWN, { name: "MODE", value: "hidden", isSecret: true });
  draft = withVariable(draft, CURRENT, KNOWN, { name: "KEY", value: "it's", isSecret: false });
  expect(requestOf(draft)).toEqual({
    set: { "env.KEY": "it's" },
    remove: ["env.MODE"],
    secrets: { MODE: "hidden" },
    remove_secrets: ["KEY"],
  });
  expect(commandOf("shop", draft)).toBe(
    `freecloud apps set shop 'env.KEY=it'\\''s' --remove env.MODE --env-file .env --remove-secret KEY`,
  );
});

test("removing a new variable, or undoing a removal, leaves no change", () => {
  const added = withVariable(NO_DRAFT, CURRENT, KNOWN, { name: "__proto__", value: "1", isSecret: true });
  expect(JSON.stringify(requestOf(added).secrets)).toBe('{"__proto__":"1"}');
  const row = variablesOf("shop", CURRENT, SECRETS, added).find(({ change }) => change === "added")!;
  expect(sizeOf(withoutVariable(added, CURRENT, row))).toBe(0);
  for (const variable of KNOWN.slice(0, 2)) {
    const removed = withoutVariable(NO_DRAFT, CURRENT, variable);
    expect([sizeOf(removed), sizeOf(withUndone(removed, variable))]).toEqual([1, 0]);
  }
});

test("a hidden value is not sent, survives an undo, and is not in the command", () => {
  const current = new Map([["env.PASSWORD", null]]);
  const [variable] = variablesOf("other", current, SECRETS, NO_DRAFT).filter(({ kind }) => kind === "plain");
  const changed = withSetting(NO_DRAFT, current, "env.PASSWORD", "hunter2");
  expect(sizeOf(withUndone(changed, variable!))).toBe(0);
  expect(commandOf("shop", changed, [{ key: "env.PASSWORD", new: null }])).not.toContain("hunter2");
});
