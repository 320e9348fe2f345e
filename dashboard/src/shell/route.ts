/** Routes live in the URL's fragment, as in `#/apps/web?tab=1`, so the node serves the page at `/` only. */

import { useMemo, useSyncExternalStore } from "react";

const listeners = new Set<() => void>();

// React renders between the listeners of a browser's own event, such as Back. With a listener for each component, a
// screen that is about to be left could see the next route's query, and write its own route over it.
function notifyAll(): void {
  for (const listener of [...listeners]) listener();
}

function subscribe(listener: () => void): () => void {
  listeners.add(listener);
  if (listeners.size === 1) addEventListener("hashchange", notifyAll);
  return () => {
    listeners.delete(listener);
    if (listeners.size === 0) removeEventListener("hashchange", notifyAll);
  };
}

function split(): [path: string, search: string] {
  const fragment = location.hash.slice(1);
  if (!fragment.startsWith("/")) return ["/", ""];
  const mark = fragment.indexOf("?");
  return mark < 0 ? [fragment, ""] : [fragment.slice(0, mark), fragment.slice(mark + 1)];
}

export function navigate(to: string, options: { replace?: boolean } = {}): void {
  history[options.replace ? "replaceState" : "pushState"](null, "", `#${to}`);
  dispatchEvent(new Event("hashchange"));
}

/** The location hook for wouter. Its own hash hook would put the query outside the fragment and send it to the node. */
export function useFragmentLocation(): [string, typeof navigate] {
  return [useSyncExternalStore(subscribe, () => split()[0]), navigate];
}

/** Return the route's query. Arbitrary text, such as a key prefix, belongs here and not in the path. */
export function useRouteQuery(): URLSearchParams {
  const search = useSyncExternalStore(subscribe, () => split()[1]);
  return useMemo(() => new URLSearchParams(search), [search]);
}
