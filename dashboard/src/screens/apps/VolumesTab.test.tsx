/** The responses of the node are doubles. */

import { cleanup, render, screen } from "@testing-library/react";
import { userEvent } from "@testing-library/user-event";
import { afterEach, expect, it, vi } from "vitest";

import { api } from "@/api/client";
import { VolumesEditor } from "@/screens/apps/settings/VolumesEditor";
import { RestoreDialog } from "@/screens/apps/VolumeDialogs";
import { VolumesCard, whyBlocked } from "@/screens/apps/VolumesTab";
import type { Volume, VolumeCopy, VolumeOperation, Volumes, VolumeSnapshot } from "@sdk/schema";

afterEach(() => {
  cleanup();
  vi.restoreAllMocks();
});

const EARLIER = new Date(Date.now() - 5.5 * 60_000).toISOString();
const VOLUME: Volume = {
  app: "notes",
  name: "data",
  node: "n1",
  node_up: true,
  mounted_by: [],
  state: "in-use",
  detail: "",
  path: "<b>data</b>",
  is_file: false,
  used_bytes: 256 << 20,
  size_bytes: 1 << 30,
  snapshot_every_s: 900,
  snapshot: 7,
  saved_at: EARLIER,
  saved_age_s: 330,
};

function listing(changes: Partial<Volume>, more: Partial<Volumes> = {}): Volumes {
  return { volumes: [{ ...VOLUME, ...changes }], set_aside: [], operations: [], ...more };
}

function textOf(listed: Volumes): string {
  cleanup();
  return render(<VolumesCard listed={listed} />).container.textContent;
}

it("shows a volume's node, use and last snapshot", () => {
  expect(textOf(listing({}))).toMatch(/<b>data<\/b>Noden1Used256 MiB of 1 GiBSaved5 min ago, in snapshot 7.*15 min/);
  expect(screen.getByRole("progressbar").getAttribute("aria-valuenow")).toBe("25");
  expect(whyBlocked(listing({}))).toBeUndefined();
  const unused = { state: "unused", path: null, size_bytes: null, snapshot_every_s: null, saved_at: null } as const;
  expect(textOf(listing(unused))).toContain("Used256 MiBSavedNeverSnapshotsNot scheduled");
});

it("shows the files of an ended replica, with the command that saves them", () => {
  const folder = { app: "notes", name: "replica-3", id: "ab", node: "n1", node_up: true, since: EARLIER };
  const text = textOf({
    volumes: [],
    set_aside: [{ ...folder, expires_at: EARLIER, size_bytes: 2 << 20 }],
    operations: [],
  });
  expect(text).toContain("n1 keeps 2 MiB that replica-3 wrote outside volumes");
  expect(text).toContain("freecloud volumes export notes/replica-3 --set-aside ab");
});

it("explains why a volume cannot be used", () => {
  const down = listing({ state: "node-down", node_up: false, detail: "n1 is down" });
  expect(textOf(down)).toMatch(/waits for n1freecloud volumes recover notes.*Node downn1 is down/);
  expect(whyBlocked(down)).toContain("n1 holds the volumes");
  expect(whyBlocked(listing({ state: "pending", node: null, node_up: false }))).toContain("not created");

  const operation = { id: "a", action: "move", volumes: ["data"], node: "n2", phase: "copying", automatic: true };
  const moving = listing({}, { operations: [{ ...operation, started_at: EARLIER } as VolumeOperation] });
  expect(textOf(moving)).toContain("Moving data to n2Started automatically 5 min ago. It is copying");
  expect(whyBlocked(moving)).toContain("in progress");
});

it("shows the stores of a replicated volume, and those that were kept", () => {
  const standby = { node: "n2", role: "standby", state: "streaming", problem: "", lag_frames: 3, round_trip_ms: 2 };
  const copies = [
    { ...standby, node: "n1", role: "primary", state: "serving", lag_frames: null, round_trip_ms: null },
    standby,
    { ...standby, node: "n3", state: "failed", problem: "bad checksum", lag_frames: null },
  ] as VolumeCopy[];
  const replication = { summary: "there is no failover", can_fail_over: false, copies, disk_bytes: 3 << 20 };
  const kept = { app: "notes", id: "cd", node: "n4", node_up: true, since: EARLIER, reason: "a recovery left it" };
  const text = textOf(listing({ replication }, { kept_stores: [kept] }));
  expect(text).toContain("In useReplicated");
  expect(text).toMatch(/No failover.*here is no failover.*3 MiB/s);
  expect(text).toMatch(/n2StandbyStreaming3 frames2 ms.*n3StandbyFailedbad checksum/);
  expect(text).toContain("freecloud volumes export notes --set-aside cd");
  expect(textOf(listing({ why_not_replicated: "n1 has no FUSE" }))).toContain("is not replicatedn1 has no FUSE");
});

it("turns the replication of a volume off and on, and keeps its other keys", async () => {
  const onChange = vi.fn();
  const value = "{data: {path: data, size: 2Gi}, own: {writes: ., replicate: off}}";
  render(<VolumesEditor app="notes" value={value} initial={value} isContainer={false} onChange={onChange} />);
  await userEvent.click(screen.getByLabelText("Replicate volume data"));
  const data = { path: "data", size: "2Gi", replicate: "false" };
  expect(onChange).toHaveBeenLastCalledWith(JSON.stringify({ data, own: { writes: ".", replicate: "off" } }));
  await userEvent.click(screen.getByLabelText("Replicate volume own"));
  expect(onChange).toHaveBeenLastCalledWith(
    JSON.stringify({ data: { path: "data", size: "2Gi" }, own: { writes: "." } }),
  );
});

async function restore(...lines: object[]) {
  const data = new Response(lines.map((line) => JSON.stringify({ warnings: [], ...line })).join("\n")).body;
  const post = vi.spyOn(api, "POST").mockResolvedValue({ data } as never);
  const volumes = ["db", "uploads"].map((name) => ({ name, size_bytes: 1 }));
  const snapshot: VolumeSnapshot = { number: 3, reason: "manual", created_at: EARLIER, volumes };
  render(<RestoreDialog app="notes" snapshot={snapshot} onClose={() => undefined} />);
  await userEvent.selectOptions(screen.getByLabelText("Volumes"), "db");
  expect(post).not.toHaveBeenCalled();
  await userEvent.click(screen.getByRole("button", { name: "Restore" }));
  await screen.findByRole("button", { name: "Done" });
  return post;
}

it("restores the chosen volume after a confirmation, and names the snapshot that undoes it", async () => {
  const post = await restore({ phase: "copying", text: "copying" }, { phase: "done", text: "restored", replaced: 8 });
  expect(post.mock.calls).toMatchObject([["/v1/volumes/{app}/restore", { body: { snapshot: 3, volume: "db" } }]]);
  expect(document.body.textContent).toMatch(/restoredSnapshot 8 has the former.*volumes restore notes\/db 3/);
});

it("does not report success when the progress ends early", async () => {
  await restore({ phase: "copying", text: "copying" });
  expect(document.body.textContent).toContain("the node stopped reporting");
});
