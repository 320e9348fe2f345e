import type { Loaded } from "@/api/hooks";
import { Command } from "@/components/Command";
import { Loadable } from "@/components/states";
import { Badge, type Tone } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { command } from "@/lib/command";
import { formatBytes } from "@/lib/format";
import type { PostgresMember, PostgresStatus } from "@sdk/schema";

const TONES: Partial<Record<PostgresMember["state"], Tone>> = {
  serving: "success",
  streaming: "success",
  broken: "danger",
  unreachable: "danger",
};

/** Show the members of the managed server, and what it guarantees now. */
export function PostgresPanel({ state }: { state: Loaded<PostgresStatus> }) {
  const guarantee = state.data?.guarantee ?? "";
  return (
    <Card>
      <CardHeader
        title={`PostgreSQL ${state.data?.version ?? ""}`}
        description={guarantee && `${guarantee.charAt(0).toUpperCase()}${guarantee.slice(1)}.`}
      />
      <Loadable state={state} rows={3}>
        {({ members }) => (
          <ul aria-label="PostgreSQL members" className="grid grid-cols-1 gap-2 px-4 wrap-anywhere">
            {members.map(({ node, role, state, lag_bytes, problem }) => (
              <li key={node} className="flex flex-wrap items-center gap-x-2">
                <span className="font-medium">{node}</span>
                <span className="flex-1 text-muted-foreground">{role}</span>
                <Badge tone={TONES[state] ?? "warning"}>{state}</Badge>
                <p className="w-full text-[13px] text-muted-foreground">
                  {problem ?? (lag_bytes ? `${formatBytes(lag_bytes)} behind` : "")}
                </p>
              </li>
            ))}
          </ul>
        )}
      </Loadable>
      <Command text={command("db", "postgres")} className="m-2" />
    </Card>
  );
}
