import { useEffect, useMemo, useState } from "react";

import { api, call } from "@/api/client";
import type { ApiError } from "@/api/errors";
import { useQuery } from "@/api/hooks";
import { subscribe } from "@/live/topics";
import type { Metrics } from "@sdk/schema";

export interface Usage {
  cpuPercent?: number;
  memoryUsed?: number;
  memoryTotal?: number;
}

const FIELDS: Record<string, keyof Usage | undefined> = {
  node_cpu_percent: "cpuPercent",
  node_memory_used_bytes: "memoryUsed",
  node_memory_total_bytes: "memoryTotal",
};
const QUERY = { name: Object.keys(FIELDS).join(","), by: "node" };

/** The live stream covers this many nodes. A larger mesh is polled. */
const LIVE_NODES_MAX = 25;
const LIVE_EVERY_MS = 2000;
const POLL_EVERY_MS = 10_000;

/** Return the current CPU and memory use by node name. */
export function useUsage(nodeCount: number): { usage: Map<string, Usage>; error: ApiError | undefined } {
  const isLive = nodeCount <= LIVE_NODES_MAX;
  const [live, setLive] = useState<{ data?: Metrics; error?: ApiError }>({});
  const polled = useQuery(
    isLive ? null : "usage",
    (signal) => call(api.GET("/v1/metrics", { params: { query: { ...QUERY, current: true } }, signal })),
    { refreshMs: POLL_EVERY_MS },
  );

  useEffect(() => {
    if (!isLive) return;
    let shownAt = -Infinity;
    return subscribe("metrics", QUERY, {
      onData: (data) => {
        // Numbers in a table are hard to read if they change twice a second.
        if (performance.now() - shownAt < LIVE_EVERY_MS) return;
        if (data.series.some((series) => series.values[0] !== null)) shownAt = performance.now();
        setLive({ data });
      },
      onError: (error) => setLive({ error }),
    });
  }, [isLive]);

  const { data, error } = isLive ? live : polled;
  return { usage: useMemo(() => latestUsage(data), [data]), error };
}

export function latestUsage(metrics: Metrics | undefined): Map<string, Usage> {
  const usage = new Map<string, Usage>();
  for (const series of metrics?.series ?? []) {
    const field = FIELDS[series.name];
    const value = series.values.filter((each) => each !== null).at(-1);
    if (!field || series.node === null || value === undefined) continue;
    usage.set(series.node, { ...usage.get(series.node), [field]: value });
  }
  return usage;
}
