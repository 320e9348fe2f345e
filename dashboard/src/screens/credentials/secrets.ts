import type { Secrets } from "@sdk/schema";

/** A shared secret, or one that belongs to a single app. */
export interface SecretRow {
  name: string;
  /** The app that owns it; undefined for a shared secret. */
  owner: string | undefined;
  /** The apps that get it. */
  apps: string[];
  updatedAt: string;
  /** Whether its newest value waits for a successful deploy. */
  pending?: boolean;
}

const SHARED_NAME_MAX = 63;
const APP_NAME_MAX = 128;

/** List both kinds of secrets by name. */
export function secretRows(secrets: Secrets): SecretRow[] {
  const rows: SecretRow[] = [
    ...secrets.secrets.map(({ name, apps, updated_at }) => ({ name, owner: undefined, apps, updatedAt: updated_at })),
    ...secrets.app_secrets.map(({ name, app, updated_at, pending }) => ({
      name,
      owner: app,
      apps: [app],
      updatedAt: updated_at,
      pending,
    })),
  ];
  return rows.sort((a, b) => a.name.localeCompare(b.name, "en"));
}

/** Return why a secret cannot have this name. The message never quotes it, because it may be a misplaced value. */
export function secretNameError(name: string, owner: string | undefined): string | undefined {
  const max = owner ? APP_NAME_MAX : SHARED_NAME_MAX;
  if (name && !/^[A-Za-z_]\w*$/.test(name))
    return "Use letters, digits and underscores, and do not start with a digit.";
  return name.length > max ? `The name has ${name.length} characters, and the limit is ${max}.` : undefined;
}
