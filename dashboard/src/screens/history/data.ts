/** The checkpoints of an app or a project. They have no live topic, so they are loaded again when apps or secrets change. */

import { api, call } from "@/api/client";
import { type Loaded, useQuery } from "@/api/hooks";
import { useLive } from "@/live/topics";
import { useReloadOnChange } from "@/screens/catalog/data";
import { isRunning, useChanges } from "@/screens/projects/changes";
import type { AppHistory } from "@sdk/schema";

/** For the checkpoints that other clients take, and the daily ones. */
const REFRESH_MS = 15_000;

/** Load a history, or nothing without a name. `isListed` says that the screen shows the checkpoints. */
export function useHistory(name: string | undefined, isListed: boolean): Loaded<AppHistory> {
  const history = useQuery(
    name ?? null,
    (signal) => call(api.GET("/v1/apps/{name}/checkpoints", { params: { path: { name: name ?? "" } }, signal })),
    { refreshMs: isListed ? REFRESH_MS : undefined },
  );
  const releases = useLive("apps").data?.apps.map(({ name, release, stopped }) => [name, release, stopped]);
  const isBusy = useChanges((changes) => isRunning(changes.get(history.data?.name ?? name ?? "")));
  useReloadOnChange(releases, history.reload);
  useReloadOnChange(useLive("secrets").data, history.reload);
  useReloadOnChange(isBusy, history.reload);
  return history;
}
