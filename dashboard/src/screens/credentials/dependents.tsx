import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ProblemAlert } from "@/components/states";
import { Checkbox } from "@/components/ui/input";

/** The choice of what to keep of the access that a user or an API token has set up. */
export function useDependents(maker: { user: string; reset?: boolean } | { token: string } | null) {
  const load = (signal: AbortSignal) => call(api.GET("/v1/dependents", { params: { query: maker ?? {} }, signal }));
  const found = useQuery(maker && JSON.stringify(maker), load);
  const [kept, setKept] = useState<string[]>([]);
  const dependents = found.data?.dependents ?? [];
  const fields = (
    <>
      {dependents.map(({ id, text, end_with }) => (
        <Checkbox
          key={id}
          label={`Keep ${text}`}
          hint={end_with ? `Keep it as your own, or first end it with: ${end_with}` : "It ends unless you keep it."}
          checked={kept.includes(id)}
          onChange={({ target }) => setKept(target.checked ? [...kept, id] : kept.filter((each) => each !== id))}
        />
      ))}
      <ProblemAlert error={found.error} onRetry={found.reload} />
    </>
  );
  const isLoaded = maker === null || found.data !== undefined;
  return {
    fields,
    query: { keep: kept.join(",") || undefined },
    flags: kept.flatMap((id) => ["--keep", id]),
    isDecided: isLoaded && dependents.every((each) => !each.end_with || kept.includes(each.id)),
  };
}
