/** Changes to an app that the user has made on the page but not applied yet. */

import { command } from "@/lib/command";
import type { App, SettingChange } from "@sdk/schema";

export const VARIABLE = "env.";

/** What the node shows in place of a value that looks secret, and refuses as a new value. */
export const HIDDEN = "(hidden)";

/** New values by name. Null removes a setting, a section such as `autoscale`, or a secret. */
export interface Draft {
  settings: ReadonlyMap<string, string | null>;
  secrets: ReadonlyMap<string, string | null>;
}

export const NO_DRAFT: Draft = { settings: new Map(), secrets: new Map() };

/** The values of an app's current release. A variable whose value is hidden has null. */
export type Current = ReadonlyMap<string, string | null>;

export function currentOf(app: Pick<App, "settings">): Current {
  return new Map(app.settings.map(({ key, value }) => [key, value]));
}

export function sizeOf(draft: Draft): number {
  return draft.settings.size + draft.secrets.size;
}

/** Return a setting's value after the draft, or undefined if it has none. */
export function valueOf(draft: Draft, current: Current, key: string): string | undefined {
  return (draft.settings.has(key) ? draft.settings.get(key) : current.get(key)) ?? undefined;
}

/** Change a setting. An empty value removes it, except for a variable. Its current value is no change. */
export function withSetting(draft: Draft, current: Current, key: string, typed: string | null): Draft {
  const value = typed === "" && !key.startsWith(VARIABLE) ? null : typed;
  const isCurrent = value === null ? !current.has(key) : value === current.get(key);
  return { ...draft, settings: withEntry(draft.settings, key, isCurrent ? undefined : value) };
}

/** Set a secret, remove it with null, or drop its change with undefined. */
export function withSecret(draft: Draft, name: string, value: string | null | undefined): Draft {
  return { ...draft, secrets: withEntry(draft.secrets, name, value) };
}

function withEntry<T>(entries: ReadonlyMap<string, T>, key: string, value: T | undefined): Map<string, T> {
  const changed = new Map(entries);
  if (value === undefined) changed.delete(key);
  else changed.set(key, value);
  return changed;
}

export function isAutoscaled(draft: Draft, current: Current): boolean {
  return draft.settings.has("replicas") || (current.has("autoscale.max") && !draft.settings.has("autoscale"));
}

/** Switch autoscaling on with these settings, or off. It excludes a fixed number of replicas. */
export function withAutoscaling(draft: Draft, current: Current, initial: Record<string, string> | null): Draft {
  const settings = new Map([...draft.settings].filter(([key]) => !/^(replicas|autoscale)(\.|$)/.test(key)));
  const wasOn = current.has("autoscale.max");
  if (wasOn && !initial) settings.set("autoscale", null);
  if (!wasOn && initial) {
    for (const [key, value] of Object.entries({ ...initial, replicas: null })) settings.set(key, value);
  }
  return { ...draft, settings };
}

/** Return the body of a request that previews or applies the draft. */
export function requestOf(draft: Draft) {
  const [set, remove] = split(draft.settings);
  const [secrets, remove_secrets] = split(draft.secrets);
  // The OpenAPI document does not give the type of these values.
  const object = (pairs: [string, string][]) => Object.fromEntries(pairs) as Record<string, never>;
  return { set: object(set), remove, secrets: object(secrets), remove_secrets };
}

/** Return the command that does the same. It reads the secrets from a file, and hides what the plan's changes hide. */
export function commandOf(app: string, draft: Draft, changes: Pick<SettingChange, "key" | "new">[] = []): string {
  const hidden = new Map(changes.map((change) => [change.key, change.new ?? HIDDEN]));
  const shown = (key: string, value: string) => (hidden.get(key)?.includes(HIDDEN) ? hidden.get(key) : value);
  const [set, remove] = split(draft.settings);
  const [secrets, removedSecrets] = split(draft.secrets);
  return command(
    ...["apps", "set", app, ...set.map(([key, value]) => `${key}=${shown(key, value)}`)],
    ...remove.flatMap((key) => ["--remove", key]),
    ...(secrets.length > 0 ? ["--env-file", ".env"] : []),
    ...removedSecrets.flatMap((name) => ["--remove-secret", name]),
  );
}

function split(changes: ReadonlyMap<string, string | null>): [set: [string, string][], removed: string[]] {
  const entries = [...changes];
  return [
    entries.filter((entry): entry is [string, string] => entry[1] !== null),
    entries.filter(([, value]) => value === null).map(([key]) => key),
  ];
}
