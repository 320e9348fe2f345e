/** Sentences about what stays of removed apps. */

import type { KeptApp } from "@sdk/schema";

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
