/** The catalog and its installations. They have no live topic, so they are loaded again when the apps change. */

import { useEffect, useRef } from "react";

import { api, call } from "@/api/client";
import { type Loaded, useQuery } from "@/api/hooks";
import { useLive } from "@/live/topics";
import type { Catalog, Installation } from "@sdk/schema";

export function useCatalog(): Loaded<Catalog> {
  const catalog = useQuery("catalog", (signal) => call(api.GET("/v1/catalog", { signal })));
  const releases = useLive("apps").data?.apps.map(({ name, release, state }) => [name, release, state]);
  useReloadOnChange(releases, catalog.reload);
  return catalog;
}

/** Load an installation, or nothing without a name. It is loaded again when `facts` change. */
export function useInstallation(name: string | undefined, facts: unknown): Loaded<Installation> {
  const installation = useQuery(name ?? null, (signal) =>
    call(api.GET("/v1/installations/{name}", { params: { path: { name: name ?? "" } }, signal })),
  );
  useReloadOnChange(facts, installation.reload);
  return installation;
}

export function useReloadOnChange(facts: unknown, reload: () => void): void {
  const now = facts === undefined ? undefined : JSON.stringify(facts);
  const seen = useRef(now);
  useEffect(() => {
    if (seen.current !== undefined && seen.current !== now) reload();
    seen.current = now;
  }, [now, reload]);
}
