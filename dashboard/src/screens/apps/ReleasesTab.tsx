import { Undo2 } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { ProblemAlert } from "@/components/states";
import { Time } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { FollowCard } from "@/screens/apps/FollowCard";
import { RollbackDialog } from "@/screens/apps/RollbackDialog";
import { CronCard, RunsCard } from "@/screens/apps/runs";
import type { App, ReleaseDetails } from "@sdk/schema";

const CHANGES_SHOWN = 5;

export function ReleasesTab({ app }: { app: App }) {
  const [target, setTarget] = useState<number>();
  const numbers = app.releases.map((each) => each.release).join();
  const details = useQuery(`releases ${app.name} ${numbers} ${app.release} ${app.state}`, (signal) =>
    call(api.GET("/v1/apps/{name}/releases", { params: { path: { name: app.name } }, signal })),
  );
  const detailsOf = (release: number) => details.data?.releases.find((each) => each.release === release);
  return (
    <>
      {app.follows && <FollowCard branch={app.follows} />}
      <ProblemAlert error={details.error} />
      <Card>
        <CardHeader title="Releases" description="The current release and those that you can roll back to." />
        <Table label="Releases">
          <TableHeader>
            <TableHead>Release</TableHead>
            <TableHead className="max-sm:hidden">Deployed</TableHead>
            <TableHead>Source and changes</TableHead>
            <TableHead className="max-sm:hidden">Replicas</TableHead>
            <TableHead>
              <span className="sr-only">Actions</span>
            </TableHead>
          </TableHeader>
          <TableBody>
            {app.releases.toReversed().map(({ release, bundle, created_at }) => (
              <TableRow key={release}>
                <TableCell className="whitespace-nowrap">
                  <span className="mr-2 font-medium">{release}</span>
                  {release === app.release ? (
                    <Badge tone={app.state === "failed" ? "danger" : "success"}>Current</Badge>
                  ) : (
                    <Mark details={detailsOf(release)} />
                  )}
                </TableCell>
                <TableCell className="text-muted-foreground max-sm:hidden">
                  <Time at={created_at} />
                </TableCell>
                <TableCell>
                  <Source bundle={bundle} details={detailsOf(release)} />
                </TableCell>
                <TableCell className="max-sm:hidden">
                  {app.placed.filter((replica) => replica.release === release).length || "–"}
                </TableCell>
                <TableCell className="text-right">
                  {release !== app.release && (
                    <ActionButton
                      scope="deploy"
                      variant="outline"
                      size="sm"
                      aria-label={`Roll back to release ${release}`}
                      onClick={() => setTarget(release)}
                    >
                      <Undo2 className="max-sm:hidden" /> Roll back
                    </ActionButton>
                  )}
                </TableCell>
              </TableRow>
            ))}
          </TableBody>
        </Table>
      </Card>
      {app.cron.length > 0 && <CronCard jobs={app.cron} />}
      {(app.cron.length > 0 || app.runs.length > 0) && <RunsCard app={app} />}
      {target !== undefined && <RollbackDialog name={app.name} to={target} onClose={() => setTarget(undefined)} />}
    </>
  );
}

function Mark({ details }: { details: ReleaseDetails | undefined }) {
  if (details?.mark === "failed") return <Badge tone="danger">Failed</Badge>;
  if (details?.mark === "rolled-back") return <Badge tone="warning">Rolled back</Badge>;
  return details?.mark === "last-working" && <Badge>Last working</Badge>;
}

/** Show a release's commit, or else the hash of its source, and the settings that it changed. */
function Source({ bundle, details }: { bundle: string; details: ReleaseDetails | undefined }) {
  const { commit, dirty, commit_details: described, changes } = details ?? {};
  return (
    <>
      {described && <p className="wrap-anywhere">{described.subject}</p>}
      <p className="text-xs wrap-anywhere text-muted-foreground">
        <span title={commit ?? bundle} className="font-mono">
          {(commit ?? bundle).slice(0, 12)}
        </span>
        {described?.author && ` by ${described.author}`}
        {dirty && ", with local changes"}
      </p>
      {details?.deployed_by && (
        <p className="text-xs wrap-anywhere text-muted-foreground">Deployed by {details.deployed_by}</p>
      )}
      {changes?.slice(0, CHANGES_SHOWN).map(({ key, text }) => (
        <p key={key} className="line-clamp-2 font-mono text-xs wrap-anywhere">
          {text}
        </p>
      ))}
      {changes && changes.length > CHANGES_SHOWN && (
        <p className="text-xs">and {changes.length - CHANGES_SHOWN} more</p>
      )}
    </>
  );
}
