import { KeyRound, Plus, Trash2 } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Empty, Loadable } from "@/components/states";
import { Code, Time } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { CreateKeyDialog, RemoveKeyDialog } from "@/screens/files/KeyDialogs";
import type { S3Key } from "@sdk/schema";

const REFRESH_MS = 15_000;

/** The access keys of the S3 port. A new key may create buckets, so it calls `onCreated`. */
export function KeysCard({ onCreated }: { onCreated: () => void }) {
  const keys = useQuery("s3-keys", (signal) => call(api.GET("/v1/s3/keys", { signal })), { refreshMs: REFRESH_MS });
  const [isCreating, setCreating] = useState(false);
  const [removing, setRemoving] = useState<S3Key>();
  const description = keys.data && (
    <>
      S3 clients reach the same buckets at <Code>{keys.data.endpoint}</Code>.
    </>
  );
  return (
    <Card>
      <CardHeader title="S3 access keys" description={description}>
        <ActionButton scope="admin" variant="outline" size="sm" onClick={() => setCreating(true)}>
          <Plus /> Create key
        </ActionButton>
      </CardHeader>
      <Loadable state={keys}>
        {(data) =>
          data.keys.length === 0 ? (
            <Empty icon={KeyRound} title="No access keys yet" description="Create one for each program that uses S3." />
          ) : (
            <Table label="S3 access keys">
              <TableHeader>
                <TableHead>Key</TableHead>
                <TableHead>Buckets</TableHead>
                <TableHead className="text-right max-sm:hidden">Created</TableHead>
                <TableHead>
                  <span className="sr-only">Actions</span>
                </TableHead>
              </TableHeader>
              <TableBody>
                {data.keys.map((key) => (
                  <KeyRow key={key.access_key_id} accessKey={key} onRemove={() => setRemoving(key)} />
                ))}
              </TableBody>
            </Table>
          )
        }
      </Loadable>
      {isCreating && (
        <CreateKeyDialog
          onCreated={() => {
            keys.reload();
            onCreated();
          }}
          onClose={() => setCreating(false)}
        />
      )}
      {removing && (
        <RemoveKeyDialog accessKey={removing} onRemoved={keys.reload} onClose={() => setRemoving(undefined)} />
      )}
    </Card>
  );
}

function KeyRow({ accessKey, onRemove }: { accessKey: S3Key; onRemove: () => void }) {
  const { access_key_id: id, name, app, buckets, read_only, created_at } = accessKey;
  return (
    <TableRow>
      <TableCell className="wrap-anywhere">
        <div className="font-medium">{app ? `App ${app}` : name}</div>
        <div className="font-mono text-xs text-muted-foreground">{id}</div>
      </TableCell>
      <TableCell>
        <span className="mr-2">{buckets?.join(", ") ?? "All buckets"}</span>
        {read_only && <Badge>Read-only</Badge>}
      </TableCell>
      <TableCell className="text-right text-muted-foreground max-sm:hidden">
        <Time at={created_at} />
      </TableCell>
      <TableCell className="w-12 text-right">
        <ActionButton scope="admin" variant="ghost" size="icon" aria-label={`Remove key ${id}`} onClick={onRemove}>
          <Trash2 />
        </ActionButton>
      </TableCell>
    </TableRow>
  );
}
