import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { Command } from "@/components/Command";
import { Loadable } from "@/components/states";
import { Sentence, Time } from "@/components/text";
import { Badge, type Tone } from "@/components/ui/badge";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Progress } from "@/components/ui/progress";
import { command } from "@/lib/command";
import { formatBytes, plural } from "@/lib/format";
import type { Remote } from "@sdk/schema";

const REFRESH_MS = 5000;
const EXAMPLE = "freecloud storage remote add s3 --endpoint URL --bucket BUCKET --access-key-id ID --cap 5GB";

/** A state that is not listed is a failure, and is shown by its own name. */
const STATES: Record<string, [label: string, Tone]> = {
  ok: ["up to date", "success"],
  starting: ["starting", "accent"],
  copying: ["copying", "accent"],
  full: ["full", "warning"],
  paused: ["paused", "warning"],
  throttled: ["throttled", "warning"],
};

export function RemotesCard() {
  const remotes = useQuery("remotes", (signal) => call(api.GET("/v1/remotes", { signal })), { refreshMs: REFRESH_MS });
  return (
    <Card>
      <CardHeader
        title="Remotes"
        description="Extra encrypted copies at S3, Supabase or Firebase. Without the mesh's index and keys, they are not a backup."
      >
        <Command text={command("storage", "remote", "list")} />
      </CardHeader>
      <Loadable state={remotes} rows={1}>
        {(data) =>
          data.remotes.length === 0 ? (
            <CardContent>
              <p className="mb-2 text-muted-foreground">No remotes yet. To add one, run:</p>
              <Command text={EXAMPLE} />
            </CardContent>
          ) : (
            <ul aria-label="Remotes">
              {data.remotes.map((remote) => (
                <RemoteRow key={remote.name} remote={remote} />
              ))}
            </ul>
          )
        }
      </Loadable>
    </Card>
  );
}

function RemoteRow({ remote }: { remote: Remote }) {
  const { name, kind, endpoint, bucket, state, warning, used_bytes, cap_bytes, waiting, last_error } = remote;
  const [label, tone] = STATES[state] ?? [state.replace("-", " "), "danger"];
  const keeper = remote.keepers.find((each) => each.active);
  return (
    <li className="flex flex-wrap items-center gap-x-6 gap-y-2 border-t px-4 py-3 text-[13px] wrap-anywhere">
      <div className="min-w-0 flex-1 basis-64">
        <p className="flex items-center gap-2 text-sm font-medium">
          {name}
          <Badge dot tone={tone}>
            {label}
          </Badge>
        </p>
        <p className="text-muted-foreground">
          {kind} bucket {bucket} at {endpoint}
          {keeper && `, through ${keeper.name}`}
        </p>
      </div>
      <div className="w-full text-muted-foreground tabular-nums sm:w-64">
        {used_bytes === null ? "Unknown use" : formatBytes(used_bytes)} of {formatBytes(cap_bytes)}
        {!!waiting && ` · ${plural(waiting, "chunk")} waiting`}
        <Progress label={`Use of ${name}`} percent={(100 * (used_bytes ?? 0)) / cap_bytes} className="mt-1" />
      </div>
      {warning && (
        <p className={tone === "danger" ? "w-full text-danger" : "w-full text-warning"}>
          <Sentence text={warning} />
        </p>
      )}
      {last_error && !warning?.includes(last_error) && (
        <p className="w-full text-muted-foreground">
          Last error {remote.last_error_at && <Time at={remote.last_error_at} />}: {last_error}
        </p>
      )}
    </li>
  );
}
