import { expect, test } from "vitest";

import { secretNameError, secretRows } from "@/screens/credentials/secrets";

const updated_at = "2026-01-01T00:00:00Z";
const SECRETS = {
  secrets: [
    { name: "KEY", updated_at, apps: ["shop", "blog"] },
    { name: "UNUSED", updated_at, apps: [] },
  ],
  app_secrets: [
    { app: "blog", name: "KEY", updated_at, pending: false },
    { app: "shop", name: "DEBUG", updated_at, pending: true },
  ],
};

const names = () => secretRows(SECRETS).map((row) => `${row.owner ?? "shared"}/${row.name}`);

test("a shared secret and an app's secret of the same name stay apart", () => {
  expect(names()).toEqual(["shop/DEBUG", "shared/KEY", "blog/KEY", "shared/UNUSED"]);
});

test("a name is checked against the limit of its kind, and is never quoted", () => {
  expect(secretNameError("A".repeat(64), undefined)).toContain("63");
  expect(secretNameError("A".repeat(64), "shop")).toBeUndefined();
  expect(secretNameError("1A", undefined)).toBeDefined();
  expect(secretNameError("KEY=hunter2", undefined)).not.toContain("hunter2");
});
