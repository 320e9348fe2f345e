/** An app's environment as one list: its plain variables, its own secrets and the shared secrets that it gets. */

import { type Current, type Draft, VARIABLE, withSecret, withSetting } from "@/screens/apps/settings/draft";
import type { Secrets } from "@sdk/schema";

export interface Variable {
  name: string;
  kind: "plain" | "secret" | "shared";
  /** Undefined for a secret, and for a value that the node hides. */
  value?: string;
  /** What the draft does to it. */
  change?: "added" | "changed" | "removed";
  /** What an earlier deploy or `secrets set --pending` has left for the next release. */
  pending?: "value" | "removal";
}

export function variablesOf(app: string, current: Current, secrets: Secrets, draft: Draft): Variable[] {
  const plain = [...new Set([...current.keys(), ...draft.settings.keys()])]
    .filter((key) => key.startsWith(VARIABLE))
    .map((key): Variable => ({
      name: key.slice(VARIABLE.length),
      kind: "plain",
      value: draft.settings.get(key) ?? current.get(key) ?? undefined,
      change: changeOf(current.has(key), draft.settings.get(key)),
    }));
  const stored = new Map<string, Variable["pending"]>();
  for (const each of secrets.app_secrets)
    if (each.app === app) stored.set(each.name, each.pending ? "value" : undefined);
  for (const each of secrets.pending_removals ?? []) if (each.app === app) stored.set(each.name, "removal");
  const own = [...new Set([...stored.keys(), ...draft.secrets.keys()])].map((name): Variable => ({
    name,
    kind: "secret",
    change: changeOf(stored.has(name), draft.secrets.get(name)),
    pending: stored.get(name),
  }));
  const shared = secrets.secrets
    .filter(({ apps }) => apps.includes(app))
    .map(({ name }): Variable => ({ name, kind: "shared" }));
  return [...plain, ...own, ...shared].sort((a, b) => a.name.localeCompare(b.name, "en"));
}

function changeOf(exists: boolean, value: string | null | undefined): Variable["change"] {
  if (value === undefined) return undefined;
  return value === null ? "removed" : exists ? "changed" : "added";
}

/** Set a variable. One of the other kind with the same name is removed, because a secret would hide a plain value. */
export function withVariable(
  draft: Draft,
  current: Current,
  known: Variable[],
  { name, value, isSecret }: { name: string; value: string; isSecret: boolean },
): Draft {
  const isStored = known.some((each) => each.name === name && each.kind === "secret" && each.change !== "added");
  const changed = withSetting(draft, current, VARIABLE + name, isSecret ? null : value);
  return withSecret(changed, name, isSecret ? value : isStored ? null : undefined);
}

export function withoutVariable(draft: Draft, current: Current, { name, kind, change }: Variable): Draft {
  if (kind === "plain") return withSetting(draft, current, VARIABLE + name, null);
  return withSecret(draft, name, change === "added" ? undefined : null);
}

/** Drop the draft's change of a variable. */
export function withUndone(draft: Draft, { name, kind }: Variable): Draft {
  if (kind !== "plain") return withSecret(draft, name, undefined);
  return { ...draft, settings: new Map([...draft.settings].filter(([key]) => key !== VARIABLE + name)) };
}
