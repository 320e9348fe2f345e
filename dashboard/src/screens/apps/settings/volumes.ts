/** The manifest's key `volumes` as a list. Only the node validates it. */

import { parse } from "yaml";

export const KINDS = ["path", "file", "writes"] as const;
export type Kind = (typeof KINDS)[number];

export interface VolumeEntry {
  name: string;
  kind: Kind;
  path: string;
  /** Its other keys, such as `size`. */
  options: Record<string, string>;
}

/** The value that lets an app's files go. */
export const NO_VOLUMES = "{}";

export function volumesOf(text: string): VolumeEntry[] {
  const written = (parse(text, { schema: "failsafe" }) || {}) as Record<string, string | Record<string, string>>;
  return Object.entries(written).map(([name, value]) => {
    const keys = typeof value === "string" ? { path: value } : { ...value };
    const kind = KINDS.find((each) => each in keys) ?? "path";
    const { [kind]: path = "", ...options } = keys as Record<string, string>;
    return { name, kind, path, options };
  });
}

/** Write the key's value. Without volumes it is empty, because `{}` would let the app's files go. */
export function textOfVolumes(volumes: VolumeEntry[]): string {
  if (volumes.length === 0) return "";
  const entries = volumes.map(({ name, kind, path, options }) => [name, { [kind]: path, ...options }]);
  return JSON.stringify(Object.fromEntries(entries));
}

/** Add a volume. It gets the `failover` of the others, because they are always on one node. */
export function withVolume(volumes: VolumeEntry[], added: Omit<VolumeEntry, "options">): VolumeEntry[] {
  const failover = volumes[0]?.options.failover;
  return [...volumes, { ...added, options: failover ? { failover } : {} }];
}

export function isReplicated({ options }: VolumeEntry): boolean {
  return !["false", "no", "off", "never"].includes(options.replicate?.toLowerCase() ?? "");
}

/** Turn the replication of one volume off, or return it to the default. */
export function withReplication(volumes: VolumeEntry[], name: string, isOn: boolean): VolumeEntry[] {
  return volumes.map((volume) => {
    if (volume.name !== name) return volume;
    const options = Object.fromEntries(Object.entries(volume.options).filter(([key]) => key !== "replicate"));
    return { ...volume, options: isOn ? options : { ...options, replicate: "false" } };
  });
}

/** Say what a volume keeps. */
export function describeVolume({ kind, path }: { kind: string; path: string }): string {
  if (kind === "file") return `the file ${path}`;
  if (kind === "writes") return `what the app writes in ${path === "." ? "its folder" : path}`;
  return path === "" || path === "none" ? "files for other apps" : `the folder ${path}`;
}
