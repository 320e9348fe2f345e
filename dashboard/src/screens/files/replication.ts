import type { Tone } from "@/components/ui/badge";
import { formatDuration, plural } from "@/lib/format";
import type { FilesStatus } from "@sdk/schema";

export interface Finding {
  tone: Extract<Tone, "danger" | "warning" | "accent">;
  label: string;
  text: string;
}

/** List what is wrong with the stored copies, or in progress, the most serious first. */
export function findingsOf(status: FilesStatus): Finding[] {
  const findings: Finding[] = [];
  const add = (applies: boolean, tone: Finding["tone"], label: string, text: string) => {
    if (applies) findings.push({ tone, label, text });
  };
  const { lost, missing, damaged, moving, holders, copies, done_in_s: leftS } = status;
  const silent = holders.filter((holder) => !holder.answers && holder.partitions > 0).map((holder) => holder.node);
  const isLeaderless = status.groups.some((group) => !group.leader && !group.asleep);
  const left = leftS ? ` This takes about ${formatDuration(leftS)}.` : "";
  const check = "Run `freecloud storage check`";
  add(
    lost > 0,
    "danger",
    "Unreadable files",
    `The last check could not read ${plural(lost, "file")}. ${check} to list them.`,
  );
  add(silent.length > 0, "warning", "Degraded", `The copies on ${silent.join(", ")} cannot be reached.`);
  add(isLeaderless, "warning", "Degraded", "Some buckets have no leader and cannot accept writes.");
  const noRoom = "because there is no room for more. Add a node or disk space.";
  add(status.one_copy > 0, "warning", "Short of room", `Some files have only one copy, ${noRoom}`);
  add(status.two_copies > 0, "warning", "Short of room", `Some files have only two copies, ${noRoom}`);
  add(missing > 0, "warning", "Repairing", `Restoring ${plural(missing, "missing copy", "missing copies")}.${left}`);
  add(
    damaged > 0,
    "warning",
    "Disk errors",
    `This node found ${plural(damaged, "corrupt chunk")} on its disk. ${check}.`,
  );
  add(
    holders.length > 0 && holders.length < copies,
    "warning",
    plural(holders.length, "copy", "copies"),
    `Files get ${copies} copies once there are ${copies} trusted nodes.`,
  );
  add(moving > 0, "accent", "Rebalancing", `Moving ${plural(moving, "partition")} between nodes.${left}`);
  add(
    status.under_old_keys > 0,
    "accent",
    "Old keys",
    `A removed node may know the keys of ${plural(status.under_old_keys, "file")}. Run \`freecloud storage rekey\`.`,
  );
  return findings;
}
