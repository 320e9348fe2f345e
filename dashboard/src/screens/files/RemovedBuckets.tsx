import { RotateCcw, Trash2 } from "lucide-react";
import { useState } from "react";

import { Time } from "@/components/text";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { formatBytes } from "@/lib/format";
import { PurgeDialog, RestoreFolderDialog } from "@/screens/files/OldCopyDialogs";
import { RowButton } from "@/screens/files/RowButton";
import type { RemovedBucket } from "@sdk/schema";

/** The removed buckets that still have old copies. */
export function RemovedBuckets({ buckets, onChanged }: { buckets: RemovedBucket[]; onChanged: () => void }) {
  const [open, setOpen] = useState<{ verb: "restore" | "purge"; bucket: RemovedBucket }>();
  const common = { onChanged, onClose: () => setOpen(undefined) };
  return (
    <>
      {buckets.length > 0 && (
        <Card>
          <CardHeader title="Removed buckets" />
          <Table label="Removed buckets">
            <TableHeader>
              <TableHead className="w-full">Name</TableHead>
              <TableHead className="text-right whitespace-nowrap">Old copies</TableHead>
              <TableHead className="max-sm:hidden">Removed</TableHead>
              <TableHead>
                <span className="sr-only">Actions</span>
              </TableHead>
            </TableHeader>
            <TableBody>
              {buckets.map((bucket) => (
                <TableRow key={bucket.name}>
                  <TableCell className="font-medium wrap-anywhere">{bucket.name}</TableCell>
                  <TableCell className="text-right whitespace-nowrap">
                    {formatBytes(bucket.old_copies.size_bytes)}
                  </TableCell>
                  <TableCell className="text-muted-foreground max-sm:hidden">
                    <Time at={bucket.removed_at} />
                  </TableCell>
                  <TableCell className="text-right whitespace-nowrap">
                    <RowButton
                      icon={RotateCcw}
                      verb="Restore"
                      name={bucket.name}
                      changes
                      onClick={() => setOpen({ verb: "restore", bucket })}
                    />
                    <RowButton
                      icon={Trash2}
                      verb="Delete permanently"
                      name={bucket.name}
                      changes
                      onClick={() => setOpen({ verb: "purge", bucket })}
                    />
                  </TableCell>
                </TableRow>
              ))}
            </TableBody>
          </Table>
        </Card>
      )}
      {open?.verb === "restore" && <RestoreFolderDialog {...common} bucket={open.bucket.name} folder="" />}
      {open?.verb === "purge" && <PurgeDialog {...common} bucket={open.bucket.name} copies={open.bucket.old_copies} />}
    </>
  );
}
