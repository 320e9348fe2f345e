import { Link } from "wouter";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { Command } from "@/components/Command";
import { Loadable } from "@/components/states";
import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { formatBytes, plural } from "@/lib/format";
import { findingsOf } from "@/screens/files/replication";
import type { FilesStatus, HolderState } from "@sdk/schema";

const REFRESH_MS = 5000;
const PARTITIONS = 1024;

export function ReplicationCard() {
  const status = useQuery("files", (signal) => call(api.GET("/v1/files", { signal })), { refreshMs: REFRESH_MS });
  const worst = status.data && findingsOf(status.data)[0];
  const title = (
    <span className="flex items-center gap-2">
      Replication
      {status.data && !status.error && (
        <Badge dot tone={worst?.tone ?? "success"}>
          {worst?.label ?? "Healthy"}
        </Badge>
      )}
    </span>
  );
  return (
    <Card>
      <CardHeader title={title} description={status.data && `The target is ${status.data.copies} copies of each file.`}>
        <Command text={command("storage", "status")} />
      </CardHeader>
      <Loadable state={status}>{(data) => <Holders status={data} />}</Loadable>
    </Card>
  );
}

function Holders({ status }: { status: FilesStatus }) {
  return (
    <>
      {findingsOf(status).map(({ tone, text }, index) => (
        <Alert key={index} tone={tone} className="mx-4 mb-3">
          <p>
            <Sentence text={text} />
          </p>
        </Alert>
      ))}
      {!!status.pending_bytes && (
        <p className="px-4 pb-3 text-[13px] text-muted-foreground">
          Removed files still take {formatBytes(status.pending_bytes)} on this node.{" "}
          {status.is_short_of_space
            ? "Its disk is short, so it frees that space once running uploads have ended and every node responds."
            : "It frees that space within 2 hours."}
        </p>
      )}
      {status.holders.length > 0 && (
        <Table label="Nodes that store files">
          <TableHeader>
            <TableHead>Node</TableHead>
            <TableHead className="max-sm:hidden">Zone</TableHead>
            <TableHead>Stores</TableHead>
            <TableHead>State</TableHead>
          </TableHeader>
          <TableBody>
            {status.holders.map((holder) => (
              <TableRow key={holder.node}>
                <TableCell>
                  <Link href={`/nodes/${encodeURIComponent(holder.node)}`} className="link wrap-anywhere">
                    {holder.node}
                  </Link>
                </TableCell>
                <TableCell className="text-muted-foreground max-sm:hidden">{holder.zone || "–"}</TableCell>
                <TableCell>{Math.round((100 * holder.partitions) / PARTITIONS)}% of the data</TableCell>
                <TableCell>
                  <HolderBadge holder={holder} />
                </TableCell>
              </TableRow>
            ))}
          </TableBody>
        </Table>
      )}
    </>
  );
}

function HolderBadge({ holder }: { holder: HolderState }) {
  if (!holder.answers) return <Badge tone="danger">Not responding</Badge>;
  if (holder.missing > 0) return <Badge tone="warning">{plural(holder.missing, "copy", "copies")} missing</Badge>;
  if (holder.awaited > 0) return <Badge tone="accent">Receiving {formatBytes(holder.awaited_bytes)}</Badge>;
  if (holder.room_for !== "all") return <Badge tone="warning">Short of room</Badge>;
  return <Badge tone="success">Up to date</Badge>;
}
