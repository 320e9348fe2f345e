import { formatRelative } from "@/lib/format";
import type { VaultEntry } from "@sdk/schema";

export interface RotationStatus {
  when: string;
  isDue: boolean;
  /** What does the rotation, or why it is due early. */
  note: string;
}

export function rotationStatus(entry: VaultEntry, nowMs: number): RotationStatus {
  if (entry.rotate_at_ms === null) return { when: "Off", isDue: false, note: "" };
  const isDue = entry.rotate_at_ms <= nowMs;
  const automatic = entry.keepers.length > 0 ? "by a keeper" : "at the next unlock";
  const how = entry.automatic ? automatic : isDue ? "needs a new token" : "manual";
  return {
    when: isDue ? "Due" : formatRelative(entry.rotate_at_ms, nowMs),
    isDue,
    note: entry.rotate_early ? `a keeper was removed; ${how}` : how,
  };
}
