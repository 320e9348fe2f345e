import { useState } from "react";

import { api, call } from "@/api/client";
import { ActionDialog } from "@/components/actions";
import { Alert } from "@/components/ui/alert";
import { Checkbox, Field, Input } from "@/components/ui/input";
import { command } from "@/lib/command";
import { plural } from "@/lib/format";
import { bucketNameError, folderRoute } from "@/screens/files/keys";
import { navigate } from "@/shell/route";
import type { Bucket } from "@sdk/schema";

const GIB = 2 ** 30;

export function CreateBucketDialog({ existing, onClose }: { existing: Bucket[]; onClose: () => void }) {
  const [typedName, setName] = useState("");
  const [typedQuota, setQuota] = useState("");
  const [name, quota] = [typedName.trim(), typedQuota.trim()];
  const nameError = existing.some((bucket) => bucket.name === name) ? "This bucket exists." : bucketNameError(name);
  const isUnfinished = /^([a-z0-9][a-z0-9-]{0,61})?$/.test(name) && (name.length < 3 || name.endsWith("-"));
  const isQuotaValid = quota === "" || (/^\d{1,6}(\.\d{1,3})?$/.test(quota) && Number(quota) > 0);
  const perform = async () => {
    const query = { quota_bytes: Math.floor(Number(quota) * GIB) };
    await call(api.PUT("/v1/buckets/{bucket}", { params: { path: { bucket: name }, query } }));
    navigate(folderRoute(name));
    return `Created ${name}`;
  };
  return (
    <ActionDialog
      title="Create a bucket"
      description="A bucket has its own encryption key. Its files are private unless you share a link or make it public."
      command={command("storage", "mb", name || "NAME", ...(quota && isQuotaValid ? ["--quota", `${quota}Gi`] : []))}
      submitLabel="Create bucket"
      canSubmit={!nameError && isQuotaValid}
      perform={perform}
      onClose={onClose}
    >
      <Field label="Name" hint={bucketNameError("")} error={!isUnfinished && nameError}>
        <Input value={typedName} placeholder="photos" onChange={(event) => setName(event.target.value)} />
      </Field>
      <Field
        label="Quota in GiB"
        hint="Leave it empty for no limit."
        error={!isQuotaValid && "Enter a number above 0, such as 10 or 0.5."}
      >
        <Input value={typedQuota} inputMode="decimal" onChange={(event) => setQuota(event.target.value)} />
      </Field>
    </ActionDialog>
  );
}

export function RemoveBucketDialog(props: { bucket: Bucket; onRemoved: () => void; onClose: () => void }) {
  const { name, objects, old_versions } = props.bucket;
  const contents = [objects > 0 && plural(objects, "file"), old_versions > 0 && plural(old_versions, "old version")]
    .filter(Boolean)
    .join(" and ");
  const hasOnlyOldVersions = objects === 0 && old_versions > 0;
  const [deletesVersions, setDeletesVersions] = useState(false);
  const perform = async () => {
    const query = { old_versions: deletesVersions || undefined };
    await call(api.DELETE("/v1/buckets/{bucket}", { params: { path: { bucket: name }, query } }));
    props.onRemoved();
    return `Removed ${name}`;
  };
  return (
    <ActionDialog
      title={`Remove ${name}?`}
      description={`Only an empty bucket can be removed.${props.bucket.old_copies.count > 0 ? " It can be restored as long as its old copies are kept." : ""}`}
      command={command("storage", "rb", name, ...(deletesVersions ? ["--old-versions"] : []))}
      canSubmit={deletesVersions || !hasOnlyOldVersions}
      submitLabel="Remove bucket"
      destructive
      perform={perform}
      onClose={props.onClose}
    >
      {contents && <Alert tone="warning">It still has {contents}.</Alert>}
      {hasOnlyOldVersions && (
        <Checkbox
          label="Delete the old versions"
          hint="This cannot be undone."
          checked={deletesVersions}
          onChange={(event) => setDeletesVersions(event.target.checked)}
        />
      )}
    </ActionDialog>
  );
}
