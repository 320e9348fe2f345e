/** Sentences about what stays of removed apps. */

import type { KeptApp, RemovedApps, RestorableApp } from "@sdk/schema";

export interface RemovedApp {
  name: string;
  project: string | null;
  removedAt: string | null;
  /** Undefined if it holds no data. */
  kept?: KeptApp;
  /** The app or the project whose restore brings it back. */
  restorable?: RestorableApp;
}

/** Merge the apps that hold data with those that can be restored. */
export function removedAppsOf({ apps, restorable }: RemovedApps): RemovedApp[] {
  const names = new Set([...apps.map(({ name }) => name), ...restorable.flatMap((group) => group.apps)]);
  return [...names].sort().map((name) => {
    const kept = apps.find((app) => app.name === name);
    const group = restorable.find((each) => each.apps.includes(name));
    const removedAt = kept?.removed_at ?? group?.removed_at ?? null;
    return { name, project: group?.name ?? kept?.project ?? null, removedAt, kept, restorable: group };
  });
}

/** Name an app's secrets and its stored settings. */
export function keysOf({ secrets, settings }: KeptApp): string[] {
  const groups = { secret: secrets, "stored setting": settings };
  return Object.entries(groups)
    .filter(([, names]) => names.length > 0)
    .map(([noun, names]) => `the ${noun}${names.length > 1 ? "s" : ""} ${names.join(", ")}`);
}

export function keptInWords(apps: KeptApp[]): string {
  const texts = apps.flatMap((app) => [...app.data.map(({ text }) => text), ...keysOf(app)]);
  return [...new Set(texts)].join("; ");
}

/** Return the question that a deploy asks before it takes over the data of removed apps, if there are any. */
export function reuseQuestion(name: string, kept: KeptApp[] | undefined) {
  if (!kept?.length) return undefined;
  return {
    label: `Use the data that ${name} still has`,
    reason: `It gets back ${keptInWords(kept)}. To start empty, choose another name, or purge ${name} under Apps.`,
  };
}
