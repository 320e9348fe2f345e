import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { useScope } from "@/session/session";

const REFRESH_MS = 15_000;

/** Load the public buckets. `find` returns a bucket's settings if it is public. */
export function usePublicBuckets() {
  const load = (signal: AbortSignal) => call(api.GET("/v1/public", { signal }));
  const state = useQuery(useScope("data") ? "public" : null, load, { refreshMs: REFRESH_MS });
  return { ...state, find: (name: string) => state.data?.buckets.find((bucket) => bucket.name === name) };
}
