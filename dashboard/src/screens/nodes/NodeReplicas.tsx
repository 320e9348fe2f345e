import { Boxes } from "lucide-react";
import { useEffect } from "react";
import { Link } from "wouter";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { Empty, Loadable } from "@/components/states";
import { Badge, type Tone } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import type { Node, NodeReplica } from "@sdk/schema";

const HEALTH_TONES: Record<NodeReplica["health"], Tone> = {
  assigned: "accent",
  starting: "accent",
  healthy: "success",
  unhealthy: "warning",
  "backing-off": "warning",
  stopping: "neutral",
  failed: "danger",
  unreachable: "danger",
};

export function NodeReplicas({ node }: { node: Node }) {
  const { name } = node;
  const state = useQuery(
    name,
    (signal) => call(api.GET("/v1/nodes/{name}/replicas", { params: { path: { name } }, signal })),
    { refreshMs: 2000 },
  );
  const { reload } = state;
  useEffect(() => reload(), [reload, node.replicas, node.state]);
  return (
    <Card>
      <CardHeader title="Replicas" />
      <Loadable state={state}>
        {({ replicas }) =>
          replicas.length > 0 ? (
            <ReplicaTable replicas={replicas} isAsleep={node.asleep} />
          ) : (
            <Empty icon={Boxes} title={`No app runs on ${name}`} />
          )
        }
      </Loadable>
    </Card>
  );
}

function ReplicaTable({ replicas, isAsleep }: { replicas: NodeReplica[]; isAsleep: boolean }) {
  return (
    <Table label="Replicas">
      <TableHeader>
        <TableHead>App</TableHead>
        <TableHead>Replica</TableHead>
        <TableHead>Health</TableHead>
        <TableHead className="max-sm:hidden">Release</TableHead>
        <TableHead className="max-sm:hidden">Restarts</TableHead>
        <TableHead className="max-md:hidden">Details</TableHead>
      </TableHeader>
      <TableBody>
        {replicas.map((replica) => (
          <TableRow key={replica.id}>
            <TableCell>
              <Link href={`/apps/${replica.app}`} className="link font-medium">
                {replica.app}
              </Link>
            </TableCell>
            <TableCell className="font-mono text-[13px] sm:whitespace-nowrap">{replica.id}</TableCell>
            <TableCell>
              <Badge tone={HEALTH_TONES[replica.health]} dot>
                {isAsleep ? "asleep" : replica.health}
              </Badge>
            </TableCell>
            <TableCell className="max-sm:hidden">{replica.release}</TableCell>
            <TableCell className="max-sm:hidden">{replica.restarts}</TableCell>
            <TableCell className="text-muted-foreground max-md:hidden">{replica.detail || replica.reason}</TableCell>
          </TableRow>
        ))}
      </TableBody>
    </Table>
  );
}
