import { expect, test } from "vitest";

import cases from "@/lib/app_states.json";
import { appState } from "@/lib/appState";
import type { AppSummary } from "@sdk/schema";

const APP = { state: "stable", replicas: 2, healthy: 2, asleep: 0, idle: false, stopped: false };

test.each(cases as [string, object][])("the page and the CLI call an app %s: %j", (name, changes) => {
  expect(appState({ ...APP, ...changes } as AppSummary).label.toLowerCase()).toBe(name);
});
