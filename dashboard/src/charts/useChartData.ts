import { useEffect, useMemo, useRef, useState, useSyncExternalStore } from "react";

import { api, call } from "@/api/client";
import type { ApiError } from "@/api/errors";
import { useQuery } from "@/api/hooks";
import { addSample, chartData, type Sample } from "@/charts/data";
import { type Range, RANGES } from "@/charts/RangePicker";
import { subscribe } from "@/live/topics";
import type { Series } from "@sdk/schema";

type Label = "node" | "app" | "replica" | "code";

export interface MetricQuery {
  name: Series["name"][];
  app?: string;
  node?: string;
  /** The labels that get a line each, as a list or separated by commas. */
  by?: Label[] | string;
}

const NO_SAMPLES: Sample[] = [];

/** Load a query's history and follow its live values. A hidden tab does neither, so that the nodes stay idle. */
export function useChartData(query: MetricQuery, range: Range) {
  const name = query.name.join(",");
  const by = String(query.by ?? "") || undefined;
  const { app, node } = query;
  const params = useMemo(
    () => ({ name, ...(app && { app }), ...(node && { node }), ...(by && { by }) }),
    [name, app, node, by],
  );
  const isVisible = useSyncExternalStore(onVisibilityChange, () => !document.hidden);
  const { seconds } = RANGES[range];

  const history = useQuery(
    JSON.stringify([params, range]),
    (signal) => call(api.GET("/v1/metrics", { params: { query: { ...params, since: range } }, signal })),
    { refreshMs: !isVisible ? undefined : seconds <= 3600 ? 30_000 : 120_000 },
  );

  const [live, setLive] = useState<{ params: object; samples: Sample[]; error?: ApiError }>();
  const [attempt, setAttempt] = useState(0);
  useEffect(() => {
    if (!isVisible) return;
    const samplesOf = (old: typeof live) => (old?.params === params ? old.samples : NO_SAMPLES);
    return subscribe("metrics", params, {
      onData: (message) => setLive((old) => ({ params, samples: addSample(samplesOf(old), message) })),
      onError: (error) => setLive((old) => ({ params, samples: samplesOf(old), error })),
    });
  }, [params, isVisible, attempt]);
  const { samples = NO_SAMPLES, error } = live?.params === params ? live : {};

  // A node that responds again has history that the last request missed.
  const silentCount = samples.at(-1)?.silent.length ?? 0;
  const lastSilentCount = useRef(0);
  const { reload } = history;
  useEffect(() => {
    if (silentCount < lastSilentCount.current) reload();
    lastSilentCount.current = silentCount;
  }, [silentCount, reload]);

  return {
    data: useMemo(() => chartData(history.data, samples, seconds), [history.data, samples, seconds]),
    isLoading: !history.data && !history.error,
    error: history.error ?? error,
    retry: () => {
      reload();
      setAttempt((count) => count + 1);
    },
  };
}

function onVisibilityChange(listener: () => void): () => void {
  document.addEventListener("visibilitychange", listener);
  return () => document.removeEventListener("visibilitychange", listener);
}
