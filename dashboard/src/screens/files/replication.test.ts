import { expect, test } from "vitest";

import { findingsOf } from "@/screens/files/replication";
import type { FilesStatus, HolderState } from "@sdk/schema";

function holder(node: string, answers = true): HolderState {
  const room = { room_for: "all", only_copies: 0 } as const;
  return { node, zone: "", partitions: 1024, awaited: 0, awaited_bytes: 0, missing: 0, answers, ...room };
}

function labels(changes: Partial<FilesStatus>): string[] {
  const holders = [holder("a"), holder("b"), holder("c")];
  const healthy = { copies: 3, holders, groups: [], moving: 0, missing: 0, lost: 0, damaged: 0, under_old_keys: 0 };
  return findingsOf({ ...healthy, ...changes } as FilesStatus).map((finding) => finding.label);
}

test("a healthy mesh has no findings", () => {
  expect(labels({})).toEqual([]);
});

test("a single node is not called healthy", () => {
  expect(labels({ holders: [holder("a")] })).toEqual(["1 copy"]);
});

test("copies that have no room are reported", () => {
  expect(labels({ two_copies: 5 })).toEqual(["Short of room"]);
});

test("the most serious finding comes first", () => {
  const holders = [holder("a"), holder("b"), holder("c", false)];
  expect(labels({ moving: 1, lost: 1, holders })).toEqual(["Unreadable files", "Degraded", "Rebalancing"]);
});
