import { RefreshCw, Trash2 } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { localError } from "@/api/errors";
import { useQuery } from "@/api/hooks";
import { ActionButton, ActionDialog } from "@/components/actions";
import { Loadable } from "@/components/states";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Progress } from "@/components/ui/progress";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { formatBytes } from "@/lib/format";
import type { DiskPruned, DiskUsage, NodeDisk as Measured } from "@sdk/schema";

/** A node's disk use by kind. Measuring walks the disk, so it is repeated only on request. */
export function NodeDisk({ name: node }: { name: string }) {
  const state = useQuery(node, (signal) => call(api.GET("/v1/disk", { params: { query: { node } }, signal })));
  const [isAsking, setAsking] = useState(false);
  const measured = state.data?.nodes[0];
  const prunable = (measured?.prunable_bytes ?? 0) + (state.data?.prunable_image_bytes ?? 0);
  return (
    <Card>
      <CardHeader title="Disk use" description={state.data && measured && summary(state.data, measured)}>
        <Button variant="outline" size="sm" onClick={state.reload}>
          <RefreshCw aria-hidden />
          Measure again
        </Button>
        <ActionButton
          scope="admin"
          variant="outline"
          size="sm"
          needsQuorum={false}
          blockedBy={prunable > 0 ? undefined : "There is nothing to prune."}
          onClick={() => setAsking(true)}
        >
          <Trash2 aria-hidden />
          Prune
        </ActionButton>
      </CardHeader>
      <Loadable state={state}>
        {(usage) => (
          <>
            {problems(usage).map((text) => (
              <CardContent key={text}>
                <Alert tone="warning" title={text} />
              </CardContent>
            ))}
            {measured && <Kinds measured={measured} />}
          </>
        )}
      </Loadable>
      {isAsking && (
        <ActionDialog
          title={`Prune the disk of ${node}?`}
          description={`This deletes ${formatBytes(prunable)} of its caches and of the mesh's unused images. Rollbacks and restores keep working, but the next build may take longer.`}
          command={command("disk", "prune", "--only", node)}
          submitLabel="Prune"
          perform={() => prune(node).finally(state.reload)}
          onClose={() => setAsking(false)}
        />
      )}
    </Card>
  );
}

async function prune(node: string): Promise<string> {
  const result = await call(api.POST("/v1/disk/prune", { body: { node } }));
  const [pruned] = result.nodes;
  if (!pruned) throw localError("page", `Nothing was pruned: ${problems(result).join("; ")}`);
  return [`Deleted ${formatBytes(pruned.freed_bytes + result.image_bytes)}`, ...problems(result)].join("; ");
}

function free(disk: { free_bytes: number; size_bytes: number }): string {
  return `${formatBytes(disk.free_bytes)} of ${formatBytes(disk.size_bytes)} free`;
}

function summary(usage: DiskUsage, node: Measured): string {
  const some = node.prunable_bytes + usage.prunable_image_bytes;
  const most = node.prunable_all_bytes + usage.prunable_all_image_bytes;
  const data = node.data_disk;
  const used = `${node.complete ? "" : "Over "}${formatBytes(node.used_bytes - (data?.used_bytes ?? 0))} in the state directory`;
  const second = data ? ` ${formatBytes(data.used_bytes)} in ${data.directory}; ${free(data)}.` : "";
  const more = most > some ? `, or ${formatBytes(most)} with freecloud disk prune --all` : "";
  return `${used}; ${free(node)}.${second} A prune would free ${some ? formatBytes(some) : "nothing"}${more}.`;
}

function problems({ nodes, unanswered, warnings }: DiskUsage | DiskPruned): string[] {
  const silent = unanswered.map(({ node, text }) => `${node} did not answer: ${text}`);
  return [...silent, ...nodes.flatMap((node) => node.warnings), ...warnings];
}

function Kinds({ measured: { kinds, used_bytes } }: { measured: Measured }) {
  return (
    <Table label="Disk use by kind">
      <TableHeader>
        <TableHead>Kind</TableHead>
        <TableHead className="text-right">Size</TableHead>
        <TableHead className="w-1/2">Share</TableHead>
      </TableHeader>
      <TableBody>
        {kinds.map(({ kind, size_bytes }) => (
          <TableRow key={kind}>
            <TableCell>{kind}</TableCell>
            <TableCell className="text-right whitespace-nowrap tabular-nums">{formatBytes(size_bytes)}</TableCell>
            <TableCell>
              <Progress label={`Share of ${kind}`} percent={(100 * size_bytes) / used_bytes} />
            </TableCell>
          </TableRow>
        ))}
      </TableBody>
    </Table>
  );
}
