import { type ReactNode, useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { CopyBox } from "@/components/Command";
import { Facts } from "@/components/Page";
import { ProblemAlert } from "@/components/states";
import { ExternalLink, Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge } from "@/components/ui/badge";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Checkbox, Field, Input } from "@/components/ui/input";
import { command } from "@/lib/command";
import { formatDuration, formatNumber } from "@/lib/format";
import type { BucketCdn, PublicBucket, WithheldObjects } from "@sdk/schema";

const REFRESH_MS = 10_000;
const WITHHELD_SHOWN_MAX = 20;

function withheldText({ keys, is_complete }: WithheldObjects): string {
  const more = keys.length > WITHHELD_SHOWN_MAX || !is_complete ? " and more" : "";
  return `Visitors do not get files that may hold secrets: ${keys.slice(0, WITHHELD_SHOWN_MAX).join(", ")}${more}`;
}

export function PublicBadge({ settings }: { settings: PublicBucket | undefined }) {
  return settings && <Badge tone="warning">{settings.website ? "Public website" : "Public"}</Badge>;
}

/** The addresses of a public bucket, and the state of its CDN. */
export function PublicCard({ settings }: { settings: PublicBucket }) {
  const { name: bucket, url, website_urls, cdn_urls, cache_s, warnings } = settings;
  const load = (signal: AbortSignal) => call(api.GET("/v1/cdn/{bucket}", { params: { path: { bucket } }, signal }));
  const cdn = useQuery(cdn_urls.length > 0 ? bucket : null, load, { refreshMs: REFRESH_MS });
  const withheld = useQuery(bucket, (signal) =>
    call(api.GET("/v1/public/{bucket}/withheld", { params: { path: { bucket } }, signal })),
  );
  const links = (urls: string[]) => urls.map((each) => <ExternalLink key={each} href={each} className="block" />);
  const facts: [string, ReactNode][] = [["Cache", cache_s ? `${formatDuration(cache_s)} in a CDN` : "Off"]];
  if (website_urls.length > 0) facts.unshift(["Website", links(website_urls)]);
  if (cdn_urls.length > 0) facts.push(["CDN", links(cdn_urls)]);
  if (cdn.data) facts.push(["Purges", <Purges key="purges" cdn={cdn.data} />]);
  if (withheld.data?.keys.length) facts.push(["Withheld", withheldText(withheld.data)]);
  return (
    <Card>
      <CardHeader title="Public access" description="Anyone can read a file at this URL, followed by the file's path.">
        {url && <CopyBox text={url} name="public URL" />}
      </CardHeader>
      <CardContent className="grid gap-3">
        {warnings.map((text) => (
          <Alert key={text} tone="warning">
            <p>
              <Sentence text={text} />
            </p>
          </Alert>
        ))}
        <Facts items={facts} />
        <ProblemAlert error={cdn.error} onRetry={cdn.reload} />
        <ProblemAlert error={withheld.error} onRetry={withheld.reload} />
      </CardContent>
    </Card>
  );
}

function Purges({ cdn }: { cdn: BucketCdn }) {
  if (cdn.method === "none") return "Off";
  const silent = Object.keys(cdn.silent_nodes).join(", ");
  return (
    <>
      {formatNumber(cdn.purged)} purged · {formatNumber(cdn.pending)} pending · {formatNumber(cdn.failed + cdn.dropped)}{" "}
      failed {silent && `(no counts from ${silent})`}
      {cdn.failing && <p className="text-danger">{cdn.last_error}</p>}
    </>
  );
}

interface PublicDialogProps {
  bucket: string;
  /** Undefined while the bucket is private. */
  settings: PublicBucket | undefined;
  onChanged: () => void;
  onClose: () => void;
}

export function PublicDialog({ bucket, settings, onChanged, onClose }: PublicDialogProps) {
  const [isPublic, setPublic] = useState(settings !== undefined);
  const [website, setWebsite] = useState(settings?.website ?? false);
  const [typedCache, setCache] = useState("");
  const cache = typedCache.trim();
  const isCacheValid = /^\d{0,8}$/.test(cache);
  const flags = [website ? "--website" : !!settings?.website && "--no-website", !!cache && `--cache=${cache}s`];
  const perform = async () => {
    const params = { path: { bucket } };
    const body = { website, cache_s: cache ? Number(cache) : undefined };
    if (isPublic) await call(api.PUT("/v1/public/{bucket}", { params, body }));
    else await call(api.DELETE("/v1/public/{bucket}", { params }));
    onChanged();
    return `${bucket} is ${isPublic ? "public" : "private"}`;
  };
  return (
    <ActionDialog
      title={`Public access to ${bucket}`}
      description="Nobody can list or change a public bucket without a key."
      command={command("storage", "public", bucket, ...(isPublic ? flags : ["--off"]))}
      submitLabel="Save"
      canSubmit={isPublic ? isCacheValid : settings !== undefined}
      perform={perform}
      onClose={onClose}
    >
      <Checkbox
        label="Public"
        hint="Anyone who can reach a node's S3 port can read its files, except hidden files and private keys."
        checked={isPublic}
        onChange={(event) => setPublic(event.target.checked)}
      />
      <Checkbox
        label="Website"
        hint="Serve index.html and 404.html under a host name of the bucket's own."
        disabled={!isPublic}
        checked={isPublic && website}
        onChange={(event) => setWebsite(event.target.checked)}
      />
      <Field
        label="Cache time in seconds"
        hint="A CDN may keep a file this long, unless the file has its own Cache-Control."
        error={!isCacheValid && "Enter a whole number, such as 3600."}
      >
        <Input
          value={typedCache}
          placeholder={String(settings?.cache_s ?? "")}
          disabled={!isPublic}
          inputMode="numeric"
          onChange={(event) => setCache(event.target.value)}
        />
      </Field>
    </ActionDialog>
  );
}
