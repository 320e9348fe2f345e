import { Plug } from "lucide-react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { Command } from "@/components/Command";
import { Empty, Loadable } from "@/components/states";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { formatBytes } from "@/lib/format";
import type { DbInstance } from "@sdk/schema";

export function InstancesTab() {
  const state = useQuery("instances", (signal) => call(api.GET("/v1/db/instances", { signal })));
  return (
    <Card>
      <CardHeader title="Attached PostgreSQL servers" />
      <Loadable state={state}>
        {({ instances }) =>
          instances.length > 0 ? (
            <Instances instances={instances} />
          ) : (
            <Empty
              icon={Plug}
              title="No attached servers"
              description="Attach an external server as a database, or with --size as a holder of shards. The command asks for its URL."
            >
              <Command text={command("db", "attach", "NAME", "--database")} />
            </Empty>
          )
        }
      </Loadable>
    </Card>
  );
}

function Instances({ instances }: { instances: DbInstance[] }) {
  return (
    <>
      <Table label="Attached servers">
        <TableHeader>
          <TableHead>Name</TableHead>
          <TableHead>Role</TableHead>
          <TableHead>Server</TableHead>
          <TableHead>Apps</TableHead>
        </TableHeader>
        <TableBody>
          {instances.map(({ name, state, size_bytes, host, port, database, apps }) => (
            <TableRow key={name}>
              <TableCell className="font-medium">
                {name} {state === "detaching" && <Badge tone="accent">detaching</Badge>}
              </TableCell>
              <TableCell>{size_bytes === null ? "Database" : `Holder of up to ${formatBytes(size_bytes)}`}</TableCell>
              <TableCell className="font-mono text-xs">
                {host.includes(":") ? `[${host}]` : host}:{port}/{database}
              </TableCell>
              <TableCell>{apps.join(", ") || "–"}</TableCell>
            </TableRow>
          ))}
        </TableBody>
      </Table>
      <Command text={command("db", "instances")} className="m-2" />
    </>
  );
}
