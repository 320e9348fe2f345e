import { Boxes, CircleCheck } from "lucide-react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { Command } from "@/components/Command";
import { Empty, Loadable } from "@/components/states";
import { Sentence, Time } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { formatNumber } from "@/lib/format";
import { useConnection } from "@/live/connection";
import { HealthBadge, LogsLink, NodeLink } from "@/screens/apps/parts";
import { Scores } from "@/screens/apps/Scores";
import type { App, FailedRequest, Replica } from "@sdk/schema";

const REFRESH_MS = 3000;
const FAILED_SHOWN_MAX = 20;

/** The lines of `apps why` that the Metrics tab shows as cards. */
const SHOWN_ELSEWHERE = /^autoscale: /;

export function ReplicasTab({ app }: { app: App }) {
  return (
    <>
      <Card>
        <CardHeader title="Replicas" />
        {app.placed.length > 0 ? (
          <Table label="Replicas">
            <TableHeader>
              <TableHead>Replica</TableHead>
              <TableHead>Health</TableHead>
              <TableHead>Node</TableHead>
              <TableHead className="max-sm:hidden">Release</TableHead>
              <TableHead className="max-sm:hidden">Restarts</TableHead>
              <TableHead>
                <span className="sr-only">Logs</span>
              </TableHead>
            </TableHeader>
            <TableBody>
              {app.placed.map((replica) => (
                <ReplicaRow key={replica.id} app={app.name} replica={replica} />
              ))}
            </TableBody>
          </Table>
        ) : (
          <Empty
            icon={Boxes}
            title="No replicas"
            description={
              app.idle
                ? "The next request starts one."
                : app.stopped
                  ? `Start it with freecloud apps start ${app.name}.`
                  : app.replicas === 0
                    ? "Scale the app up to start it."
                    : "The placement below says why."
            }
          />
        )}
      </Card>
      <Placement app={app.name} />
      {app.urls.length > 0 && <FailedRequests app={app.name} />}
    </>
  );
}

function ReplicaRow({ app, replica }: { app: string; replica: Replica }) {
  return (
    <TableRow>
      <TableCell>
        <span className="font-medium wrap-anywhere">{replica.id}</span>
        {replica.detail && (
          <p className="max-w-md text-xs wrap-anywhere text-muted-foreground">
            <Sentence text={replica.detail} />
          </p>
        )}
      </TableCell>
      <TableCell>
        <HealthBadge replica={replica} />
      </TableCell>
      <TableCell>
        <NodeLink name={replica.node} />
        {replica.zone && <p className="text-xs text-muted-foreground max-sm:hidden">{replica.zone}</p>}
      </TableCell>
      <TableCell className="max-sm:hidden">{replica.release}</TableCell>
      <TableCell className="max-sm:hidden">{replica.restarts}</TableCell>
      <TableCell className="text-right">
        <LogsLink app={app} id={replica.id} />
      </TableCell>
    </TableRow>
  );
}

function Placement({ app }: { app: string }) {
  const why = useQuery(
    app,
    (signal) => call(api.GET("/v1/apps/{name}/why", { params: { path: { name: app } }, signal })),
    {
      refreshMs: REFRESH_MS,
    },
  );
  return (
    <>
      <Card>
        <CardHeader title="Placement" description="Why the replicas run where they do, or why they cannot run." />
        <Loadable state={why}>
          {({ lines }) => (
            <CardContent className="grid gap-3">
              <ul className="list-disc space-y-1 pl-4 wrap-anywhere marker:text-input">
                {lines
                  .filter((line) => !SHOWN_ELSEWHERE.test(line))
                  .map((line, index) => (
                    <li key={index}>
                      <Sentence text={line} />
                    </li>
                  ))}
              </ul>
              <Command text={command("apps", "why", app)} />
            </CardContent>
          )}
        </Loadable>
      </Card>
      {!!why.data?.scores.length && <Scores scores={why.data.scores} />}
    </>
  );
}

const CAUSES: Record<FailedRequest["end"], string> = {
  served: "The app returned an error",
  upgraded: "A WebSocket ended",
  "no-app": "No app matched",
  "no-replica": "No replica was healthy",
  busy: "All replicas were busy",
  unreachable: "No replica accepted the connection",
  "no-answer": "The replica closed the connection without a response",
  "timed-out": "The replica did not respond in time",
  "bad-answer": "The response was not valid HTTP",
  broken: "The response was cut off",
  "client-gone": "The client disconnected",
  refused: "The request was invalid or over a limit",
  denied: "The visitor's address or password was not accepted",
  "no-password": "The secret with the app's password is missing",
  withheld: "A debug page was withheld from an outside visitor",
  cut: "The ingress stopped",
};

function FailedRequests({ app }: { app: string }) {
  const node = useConnection((connection) => connection.node);
  const ingress = useQuery("ingress", (signal) => call(api.GET("/v1/ingress", { signal })), { refreshMs: REFRESH_MS });
  return (
    <Card>
      <CardHeader
        title="Failed requests"
        description={`The latest that arrived at ${node ?? "this node"}. Each node keeps its own list, without paths or bodies.`}
      />
      <Loadable state={ingress}>
        {({ failed }) => {
          const requests = failed.filter((request) => request.app === app).slice(-FAILED_SHOWN_MAX);
          if (requests.length === 0) return <Empty icon={CircleCheck} title="No failed requests" />;
          return (
            <Table label="Failed requests">
              <TableHeader>
                <TableHead>Time</TableHead>
                <TableHead>Request</TableHead>
                <TableHead>Cause</TableHead>
                <TableHead className="max-sm:hidden">Replica</TableHead>
                <TableHead className="text-right max-sm:hidden">Duration</TableHead>
              </TableHeader>
              <TableBody>
                {requests.reverse().map((request, index) => (
                  <FailedRow key={index} request={request} />
                ))}
              </TableBody>
            </Table>
          );
        }}
      </Loadable>
    </Card>
  );
}

function FailedRow({ request }: { request: FailedRequest }) {
  const details = [request.detail, request.request_id && `X-Request-Id: ${request.request_id}`].filter(Boolean);
  return (
    <TableRow>
      <TableCell className="text-muted-foreground">
        <Time at={request.at} />
      </TableCell>
      <TableCell className="whitespace-nowrap">
        <span className="mr-2 font-mono text-xs">{request.method}</span>
        {request.status && <Badge tone={request.status >= 500 ? "danger" : "warning"}>{request.status}</Badge>}
      </TableCell>
      <TableCell>
        {CAUSES[request.end]}
        {details.length > 0 && <p className="text-xs wrap-anywhere text-muted-foreground">{details.join(" · ")}</p>}
      </TableCell>
      <TableCell className="max-sm:hidden">{request.replica ?? "–"}</TableCell>
      <TableCell className="text-right whitespace-nowrap max-sm:hidden">
        {formatNumber(request.duration_ms)} ms
      </TableCell>
    </TableRow>
  );
}
