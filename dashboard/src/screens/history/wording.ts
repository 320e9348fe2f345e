/** Sentences about checkpoints. */

import type { ProjectCheckpoint } from "@sdk/schema";

export function labelOf({ number, title, created_at }: ProjectCheckpoint): string {
  return `${number}: ${title}, ${new Date(created_at).toLocaleString()}`;
}

/** Name the releases in a checkpoint of the app or the project `name`. */
export function releasesOf(name: string, { releases }: ProjectCheckpoint): string {
  const entries = Object.entries(releases);
  if (entries.length === 0) return "No app";
  if (entries.length === 1 && name in releases) return `Release ${releases[name]}`;
  return entries.map(([app, release]) => `${app} at release ${release}`).join(", ");
}

/** The node's advice names commands. The page has buttons for these, or says the same elsewhere. */
const REWORDINGS: [RegExp, string][] = [
  [/; `freecloud apps restore [^`]+` restores them$/, ""],
  [/; `freecloud apps start [^`]+` starts it$/, " until you press Start on its screen"],
  [/; `freecloud apps unset \S+ cron` resumes those of app.yaml$/, "; its Settings tab can add them again"],
  [/ until you run `freecloud apps purge [^`]+`$/, " until you purge it under Apps"],
  [/^\S+ it is stopped; start it with `freecloud [^`]+`$/, ""],
  [/^\S+ it stays stopped until you confirm these secrets: .*/, ""],
];

/** Reword the node's notes and warnings for the page. Any other sentence stays as it is. */
export function forPage(texts: string[]): string[] {
  return texts
    .map((text) => REWORDINGS.reduce((result, [pattern, replacement]) => result.replace(pattern, replacement), text))
    .filter((text) => text !== "");
}
