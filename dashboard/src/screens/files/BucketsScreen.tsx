import { Archive, Plus, Trash2 } from "lucide-react";
import { useState } from "react";
import { Link } from "wouter";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Page } from "@/components/Page";
import { Empty, Loadable, ProblemAlert } from "@/components/states";
import { Time } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { formatBytes } from "@/lib/format";
import { MissingScope } from "@/screens/credentials/MissingScope";
import { CreateBucketDialog, RemoveBucketDialog } from "@/screens/files/BucketDialogs";
import { folderRoute } from "@/screens/files/keys";
import { KeysCard } from "@/screens/files/KeysCard";
import { PublicBadge } from "@/screens/files/PublicAccess";
import { usePublicBuckets } from "@/screens/files/publicBuckets";
import { RemotesCard } from "@/screens/files/RemotesCard";
import { RemovedBuckets } from "@/screens/files/RemovedBuckets";
import { ReplicationCard } from "@/screens/files/ReplicationCard";
import { UploadsCard } from "@/screens/files/UploadsCard";
import { useStoredChange } from "@/screens/files/useStoredChange";
import { useScope } from "@/session/session";
import type { Bucket, Buckets } from "@sdk/schema";

const REFRESH_MS = 15_000;

export function BucketsScreen() {
  const isAllowed = useScope("data");
  const load = (signal: AbortSignal) => call(api.GET("/v1/buckets", { signal }));
  const buckets = useQuery(isAllowed ? "buckets" : null, load, { refreshMs: REFRESH_MS });
  useStoredChange(buckets.reload);
  const [isCreating, setCreating] = useState(false);
  const [removing, setRemoving] = useState<Bucket>();
  const create = (
    <ActionButton scope="data" onClick={() => setCreating(true)}>
      <Plus /> Create bucket
    </ActionButton>
  );
  return (
    <Page title="Files" description="Files are stored in buckets, encrypted and replicated." actions={create}>
      <UploadsCard />
      <Card>
        <CardHeader title="Buckets">
          <Command text={command("storage", "buckets")} />
        </CardHeader>
        {isAllowed ? (
          <Loadable state={buckets}>{(data) => <BucketList data={data} onRemove={setRemoving} />}</Loadable>
        ) : (
          <MissingScope scope="data" purpose="browse, upload and download files" />
        )}
      </Card>
      <RemovedBuckets buckets={buckets.data?.removed ?? []} onChanged={buckets.reload} />
      <ReplicationCard />
      {isAllowed && <KeysCard onCreated={buckets.reload} />}
      <RemotesCard />
      {isCreating && <CreateBucketDialog existing={buckets.data?.buckets ?? []} onClose={() => setCreating(false)} />}
      {removing && (
        <RemoveBucketDialog bucket={removing} onRemoved={buckets.reload} onClose={() => setRemoving(undefined)} />
      )}
    </Page>
  );
}

function BucketList({ data, onRemove }: { data: Buckets; onRemove: (bucket: Bucket) => void }) {
  const published = usePublicBuckets();
  const warning =
    data.unavailable_groups.length > 0
      ? "Some buckets may be missing, because this node has no copy of their index."
      : data.stale_groups.length > 0 && "This list may be out of date, because an index's leader did not respond.";
  return (
    <>
      <ProblemAlert error={published.error} onRetry={published.reload} className="mx-4 mb-3" />
      {warning && (
        <Alert tone="warning" className="mx-4 mb-3">
          {warning}
        </Alert>
      )}
      {data.buckets.length === 0 ? (
        <Empty icon={Archive} title="No buckets yet" description="Create a bucket, then upload files to it." />
      ) : (
        <Table label="Buckets">
          <TableHeader>
            <TableHead>Name</TableHead>
            <TableHead className="text-right">Files</TableHead>
            <TableHead className="text-right">Size</TableHead>
            <TableHead className="text-right max-sm:hidden">Created</TableHead>
            <TableHead>
              <span className="sr-only">Actions</span>
            </TableHead>
          </TableHeader>
          <TableBody>
            {data.buckets.map((bucket) => (
              <TableRow key={bucket.name}>
                <TableCell>
                  <Link href={folderRoute(bucket.name)} className="link mr-2 font-medium wrap-anywhere">
                    {bucket.name}
                  </Link>
                  {bucket.versioning === "on" && <Badge>Versioned</Badge>}{" "}
                  <PublicBadge settings={published.find(bucket.name)} />
                </TableCell>
                <TableCell className="text-right">{bucket.objects.toLocaleString("en-US")}</TableCell>
                <TableCell className="text-right *:whitespace-nowrap">
                  <span>{formatBytes(bucket.size_bytes)}</span>{" "}
                  {bucket.quota_bytes !== null && (
                    <span className="text-muted-foreground">of {formatBytes(bucket.quota_bytes)}</span>
                  )}
                </TableCell>
                <TableCell className="text-right text-muted-foreground max-sm:hidden">
                  <Time at={bucket.created_at} />
                </TableCell>
                <TableCell className="w-12 text-right">
                  <ActionButton
                    scope="data"
                    variant="ghost"
                    size="icon"
                    aria-label={`Remove ${bucket.name}`}
                    onClick={() => onRemove(bucket)}
                  >
                    <Trash2 />
                  </ActionButton>
                </TableCell>
              </TableRow>
            ))}
          </TableBody>
        </Table>
      )}
    </>
  );
}
