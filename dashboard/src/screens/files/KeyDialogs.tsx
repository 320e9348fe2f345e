import { useState } from "react";

import { api, call } from "@/api/client";
import { ActionDialog } from "@/components/actions";
import { CopyBox } from "@/components/Command";
import { Sentence } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { Checkbox, Field, Input } from "@/components/ui/input";
import { command, quote } from "@/lib/command";
import { RevealDialog } from "@/screens/credentials/RevealDialog";
import { bucketNameError } from "@/screens/files/keys";
import type { NewS3Key, S3Key } from "@sdk/schema";

export function CreateKeyDialog({ onCreated, onClose }: { onCreated: () => void; onClose: () => void }) {
  const [typedName, setName] = useState("");
  const [typedBuckets, setBuckets] = useState("files");
  const [isForAll, setForAll] = useState(false);
  const [isReadOnly, setReadOnly] = useState(false);
  const name = typedName.trim();
  const buckets = typedBuckets.match(/[^\s,]+/g) ?? [];
  const error = isForAll ? undefined : buckets.map(bucketNameError).find(Boolean);
  const flags = isForAll ? ["--all-buckets"] : buckets.flatMap((bucket) => ["--bucket", bucket]);
  const create = async () => {
    const body = { name, read_only: isReadOnly, ...(isForAll ? { all_buckets: true } : { buckets }) };
    const created = await call(api.POST("/v1/s3/keys", { body }));
    onCreated();
    return created;
  };
  return (
    <RevealDialog
      title="Create an S3 access key"
      description="The key works on every trusted node until you remove it."
      command={command("storage", "keys", "create", ...flags, isReadOnly && "--read-only", !!name && `--name=${name}`)}
      submitLabel="Create key"
      canSubmit={flags.length > 0 && !error}
      create={create}
      reveal={(created) => <NewKeyDialog created={created} onClose={onClose} />}
      onClose={onClose}
    >
      <Field label="Name" hint="Optional.">
        <Input value={typedName} placeholder="backups" onChange={(event) => setName(event.target.value)} />
      </Field>
      <Field label="Buckets" hint="Separate names with commas. A missing bucket is created." error={error}>
        <Input value={typedBuckets} disabled={isForAll} onChange={(event) => setBuckets(event.target.value)} />
      </Field>
      <Checkbox
        label="All buckets, including future ones"
        checked={isForAll}
        onChange={(event) => setForAll(event.target.checked)}
      />
      <Checkbox label="Read-only" checked={isReadOnly} onChange={(event) => setReadOnly(event.target.checked)} />
    </RevealDialog>
  );
}

function NewKeyDialog({ created, onClose }: { created: NewS3Key; onClose: () => void }) {
  const variables = Object.entries({
    AWS_ACCESS_KEY_ID: created.access_key_id,
    AWS_SECRET_ACCESS_KEY: created.secret_access_key,
    AWS_ENDPOINT_URL: created.endpoint,
    AWS_DEFAULT_REGION: created.region,
  });
  return (
    <Dialog title="Access key created" description={created.access_key_id} onClose={onClose}>
      <Alert tone="warning" title="Copy the secret now">
        It is shown only once.
      </Alert>
      <CopyBox text={created.secret_access_key} name="secret" />
      <p className="text-muted-foreground">Most S3 clients read the key from these variables:</p>
      <CopyBox
        text={variables.map(([name, value]) => `export ${name}=${quote(value)}`).join("\n")}
        name="variables"
        className="break-all"
      />
      {created.ca_bundle && (
        <p className="text-muted-foreground">
          <Sentence text="The endpoint's certificate is self-signed. Save the output of `freecloud storage keys certificate` in a file, and set `AWS_CA_BUNDLE` to its path." />
        </p>
      )}
      <DialogFooter>
        <Button onClick={onClose}>Done</Button>
      </DialogFooter>
    </Dialog>
  );
}

export function RemoveKeyDialog(props: { accessKey: S3Key; onRemoved: () => void; onClose: () => void }) {
  const { access_key_id: id, name, app } = props.accessKey;
  const perform = async () => {
    const removed = await call(api.DELETE("/v1/s3/keys/{id}", { params: { path: { id } } }));
    props.onRemoved();
    return removed.app ? `Replaced the key. Restart ${removed.app} to use the new one.` : `Removed ${name || id}`;
  };
  return (
    <ActionDialog
      title={`Remove the key ${name || id}?`}
      description="Programs that use it, and links that were signed with it, lose their access. This cannot be undone."
      command={command("storage", "keys", "rm", id)}
      submitLabel="Remove key"
      destructive
      perform={perform}
      onClose={props.onClose}
    >
      {app && <Alert tone="warning">The app {app} gets a new key, and has no access until you restart it.</Alert>}
    </ActionDialog>
  );
}
