/** Components whose code is a file of its own, which is downloaded when it is first shown. */

import { type ComponentType, type FunctionComponent, lazy, Suspense, useState } from "react";

import { localError } from "@/api/errors";
import { Loading } from "@/components/states";

const loaders = new Set<() => Promise<void>>();

/** Wrap a component from a dynamic import: `onDemand(async () => (await import("./Editor")).Editor)`. */
export function onDemand<P extends object>(load: () => Promise<ComponentType<P>>): FunctionComponent<P> {
  let preloaded: ComponentType<P> | undefined;
  loaders.add(async () => {
    preloaded = await load();
  });
  const Loaded = lazy(async () => {
    try {
      return { default: await load() };
    } catch (error) {
      if (!(error instanceof TypeError)) throw error; // browsers report a failed download as a TypeError
      throw localError("page", "this screen could not be downloaded", {
        detail: "the node that served this page is down, or has been upgraded since",
        hint: "reload the page, or run `freecloud dashboard` on another node",
      });
    }
  }) as unknown as ComponentType<P>;
  return function OnDemand(props: P) {
    // A lazy component suspends even if its code has arrived, and React then shows the fallback for 300 ms.
    const [Component] = useState(() => preloaded ?? Loaded);
    return (
      <Suspense fallback={<Loading />}>
        <Component {...props} />
      </Suspense>
    );
  };
}

/**
 * Download the remaining screens one by one, because they cannot be downloaded once the page's node has died.
 * It stops at a failure, which the screen reports when it is opened.
 */
export async function preloadScreens(): Promise<void> {
  for (const load of loaders) {
    const [result] = await Promise.allSettled([load()]);
    if (result.status === "rejected") return;
  }
}
