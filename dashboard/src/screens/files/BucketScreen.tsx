import { Archive, Copy, FolderPlus, FolderUp, Globe, History, Link2, Upload } from "lucide-react";
import { type ChangeEvent, useRef, useState } from "react";
import { Link } from "wouter";

import { api, call } from "@/api/client";
import { type ApiError, asApiError, localError } from "@/api/errors";
import { useQuery } from "@/api/hooks";
import { ActionButton, useBlocked } from "@/components/actions";
import { Page } from "@/components/Page";
import { Empty, ProblemAlert } from "@/components/states";
import { Badge } from "@/components/ui/badge";
import { Card } from "@/components/ui/card";
import { formatBytes, plural } from "@/lib/format";
import { MissingScope } from "@/screens/credentials/MissingScope";
import { DropOverlay } from "@/screens/files/DropOverlay";
import { FolderCard } from "@/screens/files/FolderCard";
import { CopiesDialog, NewFolderDialog, VersioningDialog } from "@/screens/files/ObjectDialogs";
import { countCopies } from "@/screens/files/oldCopies";
import { fromChooser, fromDrop, type PickedFile } from "@/screens/files/picked";
import { PublicBadge, PublicCard, PublicDialog } from "@/screens/files/PublicAccess";
import { usePublicBuckets } from "@/screens/files/publicBuckets";
import { SharesDialog } from "@/screens/files/SharesDialog";
import { useStaleReset } from "@/screens/files/stale";
import { enqueue } from "@/screens/files/uploads";
import { UploadsCard } from "@/screens/files/UploadsCard";
import { useStoredChange } from "@/screens/files/useStoredChange";
import { useScope } from "@/session/session";
import { useRouteQuery } from "@/shell/route";
import type { Bucket } from "@sdk/schema";

const PARENT = { label: "Files", href: "/files" };
const REFRESH_MS = 15_000;
const CHOOSE_FOLDER = { webkitdirectory: "" };

export function BucketScreen({ bucket }: { bucket: string }) {
  const isAllowed = useScope("data");
  const blocked = useBlocked("data");
  const given = useRouteQuery().get("folder") ?? "";
  const folder = given === "" || given.endsWith("/") ? given : `${given}/`;
  const load = (signal: AbortSignal) => call(api.GET("/v1/buckets", { params: { query: { name: bucket } }, signal }));
  const found = useQuery(isAllowed ? bucket : null, load, { refreshMs: REFRESH_MS });
  useStoredChange(found.reload);
  useStaleReset(bucket);
  const [error, setError] = useState<ApiError>();
  const [isNamingFolder, setNamingFolder] = useState(false);
  const [isPublishing, setPublishing] = useState(false);
  const [isListingLinks, setListingLinks] = useState(false);
  const [isSettingVersioning, setSettingVersioning] = useState(false);
  const [isSettingCopies, setSettingCopies] = useState(false);
  const published = usePublicBuckets();
  const publicSettings = published.find(bucket);
  const fileChooser = useRef<HTMLInputElement>(null);
  const folderChooser = useRef<HTMLInputElement>(null);
  const facts = found.data?.buckets[0];

  if (found.data && !facts) return <MissingBucket bucket={bucket} />;

  const add = async (picked: PickedFile[] | Promise<PickedFile[]>) => {
    try {
      const files = await picked;
      if (files.length === 0)
        throw localError("files", "there are no files to upload", { detail: "the folder is empty" });
      enqueue(bucket, folder, files);
      setError(undefined);
    } catch (failure) {
      setError(asApiError(failure));
    }
  };
  const onChoose = ({ target }: ChangeEvent<HTMLInputElement>) => {
    void add(fromChooser(target.files ?? []));
    target.value = ""; // otherwise choosing the same file again is not a change
  };
  const actions = (
    <>
      <ActionButton scope="data" variant="outline" disabled={!published.data} onClick={() => setPublishing(true)}>
        <Globe /> Public access
      </ActionButton>
      <ActionButton scope="data" variant="outline" onClick={() => setListingLinks(true)}>
        <Link2 /> Links
      </ActionButton>
      <ActionButton
        scope="data"
        variant="outline"
        disabled={isAllowed && !facts}
        onClick={() => setSettingVersioning(true)}
      >
        <History /> Versioning
      </ActionButton>
      <ActionButton
        scope="data"
        variant="outline"
        disabled={isAllowed && !facts}
        onClick={() => setSettingCopies(true)}
      >
        <Copy /> Copies
      </ActionButton>
      <ActionButton scope="data" variant="outline" onClick={() => setNamingFolder(true)}>
        <FolderPlus /> New folder
      </ActionButton>
      <ActionButton
        scope="data"
        variant="outline"
        className="max-sm:hidden"
        onClick={() => folderChooser.current?.click()}
      >
        <FolderUp /> Upload folder
      </ActionButton>
      <ActionButton scope="data" onClick={() => fileChooser.current?.click()}>
        <Upload /> Upload files
      </ActionButton>
      <input ref={fileChooser} type="file" multiple hidden onChange={onChoose} />
      <input ref={folderChooser} type="file" hidden onChange={onChoose} {...CHOOSE_FOLDER} />
    </>
  );
  return (
    <Page
      title={bucket}
      parent={PARENT}
      badge={
        <>
          {facts?.versioning === "on" && <Badge>Versioned</Badge>}
          {facts?.min_copies === 1 && <Badge tone="warning">One copy allowed</Badge>}
          <PublicBadge settings={publicSettings} />
        </>
      }
      description={facts ? describe(facts) : "Bucket"}
      actions={actions}
    >
      <ProblemAlert error={error ?? published.error} />
      {publicSettings && <PublicCard settings={publicSettings} />}
      <UploadsCard />
      {isAllowed ? (
        <FolderCard key={folder} bucket={bucket} folder={folder} facts={facts} onChanged={found.reload} />
      ) : (
        <Card>
          <MissingScope scope="data" purpose="browse, upload and download files" />
        </Card>
      )}
      <DropOverlay
        target={`${bucket}/${folder}`}
        blocked={blocked}
        onDrop={(transfer) => void add(fromDrop(transfer))}
      />
      {isPublishing && (
        <PublicDialog
          bucket={bucket}
          settings={publicSettings}
          onChanged={published.reload}
          onClose={() => setPublishing(false)}
        />
      )}
      {isListingLinks && <SharesDialog bucket={bucket} onClose={() => setListingLinks(false)} />}
      {isSettingVersioning && (
        <VersioningDialog
          bucket={bucket}
          facts={facts}
          onChanged={found.reload}
          onClose={() => setSettingVersioning(false)}
        />
      )}
      {isSettingCopies && facts && (
        <CopiesDialog
          bucket={bucket}
          minCopies={facts.min_copies}
          onChanged={found.reload}
          onClose={() => setSettingCopies(false)}
        />
      )}
      {isNamingFolder && <NewFolderDialog bucket={bucket} folder={folder} onClose={() => setNamingFolder(false)} />}
    </Page>
  );
}

function describe(bucket: Bucket): string {
  const { objects, size_bytes, quota_bytes, old_versions, incomplete_uploads: uploads } = bucket;
  const size = formatBytes(size_bytes) + (quota_bytes === null ? "" : ` of ${formatBytes(quota_bytes)}`);
  const incomplete =
    uploads > 0 &&
    `including ${formatBytes(bucket.incomplete_upload_bytes)} in ${plural(uploads, "incomplete upload")}`;
  const copies = bucket.old_copies.count > 0 && countCopies(bucket.old_copies.count);
  return [plural(objects, "file"), old_versions > 0 && plural(old_versions, "old version"), size, incomplete, copies]
    .filter(Boolean)
    .join(" · ");
}

function MissingBucket({ bucket }: { bucket: string }) {
  return (
    <Page title={bucket} parent={PARENT}>
      <Card>
        <Empty icon={Archive} title={`There is no bucket named ${bucket}`} description="It may have been removed.">
          <Link href="/files" className="link">
            See all buckets
          </Link>
        </Empty>
      </Card>
    </Page>
  );
}
