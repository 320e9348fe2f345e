import { useState } from "react";

import { api, call } from "@/api/client";
import { ActionDialog } from "@/components/actions";
import { Alert } from "@/components/ui/alert";
import { Checkbox, Field, Input, Select, Textarea } from "@/components/ui/input";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";
import { secretNameError, type SecretRow, secretRows } from "@/screens/credentials/secrets";

export interface SecretChange {
  title: string;
  /** The apps that see the change after a restart. */
  apps: string[];
  warnings: string[];
  advice?: string;
}

type Secret = Pick<SecretRow, "name" | "owner" | "apps">;

interface DialogProps {
  onChanged: (change: SecretChange) => void;
  onClose: () => void;
}

/** Add a secret, or replace the value of `row`. */
export function SetSecretDialog({ row, onChanged, onClose }: DialogProps & { row?: Secret }) {
  const apps = useLive("apps").data?.apps ?? [];
  const secrets = useLive("secrets").data;
  const [owner, setOwner] = useState(row?.owner);
  const [typedName, setName] = useState(row?.name ?? "");
  const [value, setValue] = useState("");
  const [isVisible, setVisible] = useState(false);
  const name = typedName.trim();
  const nameError = secretNameError(name, owner);
  const existing = secrets && secretRows(secrets).find((each) => each.name === name && each.owner === owner);

  const perform = async () => {
    const title = `${name} is set`;
    if (owner) {
      // The OpenAPI document does not give the type of these values.
      const values = { [name]: value } as Record<string, never>;
      const request = { params: { path: { name: owner } }, body: { values } };
      const { warnings } = await call(api.POST("/v1/apps/{name}/secrets", request));
      return onChanged({ title, apps: [owner], warnings });
    }
    await call(api.PUT("/v1/secrets/{name}", { params: { path: { name } }, body: { value } }));
    const users = existing?.apps ?? [];
    const advice = users.length > 0 ? undefined : "To use it, list it under secrets: in an app's app.yaml and deploy.";
    onChanged({ title, apps: users, warnings: [], advice });
  };

  return (
    <ActionDialog
      title={row ? `Replace ${row.name}` : "Add a secret"}
      description="The value is not shown again. Apps get it the next time their replicas start."
      command={command("secrets", "set", name && !nameError ? name : "NAME", owner && "--app", owner)}
      submitLabel={row || existing ? "Replace value" : "Add secret"}
      canSubmit={name !== "" && !nameError && value !== ""}
      perform={perform}
      onClose={onClose}
    >
      {!row && (
        <Field label="Name" error={nameError}>
          <Input
            value={typedName}
            placeholder="API_KEY"
            className="font-mono"
            onChange={(e) => setName(e.target.value)}
          />
        </Field>
      )}
      {/* A password field would drop the line breaks of a key file, and browsers would offer to save it. */}
      <Field label="Value" hint={value !== value.trim() && "The value starts or ends with white space, which is kept."}>
        <Textarea
          rows={3}
          value={value}
          className={isVisible ? "font-mono" : "font-mono [-webkit-text-security:disc]"}
          onChange={(event) => setValue(event.target.value)}
        />
      </Field>
      <Checkbox label="Show what I type" checked={isVisible} onChange={(event) => setVisible(event.target.checked)} />
      {!row && (
        <Field label="Available to">
          <Select value={owner ?? ""} onChange={(event) => setOwner(event.target.value || undefined)}>
            <option value="">Every app that lists it in app.yaml</option>
            {apps.map((each) => (
              <option key={each.name} value={each.name}>
                Only {each.name}
              </option>
            ))}
          </Select>
        </Field>
      )}
      {existing && !row && <Alert tone="warning">{name} already exists. Its value will be replaced.</Alert>}
      {existing && !owner && existing.apps.length > 0 && (
        <Alert tone="accent">This secret is shared. It is used by {existing.apps.join(", ")}.</Alert>
      )}
    </ActionDialog>
  );
}

export function RemoveSecretDialog({ row, onChanged, onClose }: DialogProps & { row: Secret }) {
  const { name, owner, apps } = row;
  const perform = async () => {
    await (owner
      ? call(api.DELETE("/v1/apps/{name}/secrets/{secret}", { params: { path: { name: owner, secret: name } } }))
      : call(api.DELETE("/v1/secrets/{name}", { params: { path: { name } } })));
    onChanged({ title: `${name} was removed`, apps: owner ? apps : [], warnings: [] });
  };
  return (
    <ActionDialog
      title={owner ? `Remove ${name} from ${owner}?` : `Remove ${name}?`}
      description={
        apps.length > 0
          ? "Running replicas keep it until they restart. The History tab of an app that has it can bring it back."
          : "The value cannot be recovered."
      }
      command={command("secrets", "rm", name, owner && "--app", owner)}
      submitLabel="Remove secret"
      destructive
      perform={perform}
      onClose={onClose}
    >
      {!owner && apps.length > 0 && (
        <Alert tone="warning" title={`Used by ${apps.join(", ")}`}>
          Take it out of their app.yaml and deploy them first, because their replicas cannot start without it.
        </Alert>
      )}
    </ActionDialog>
  );
}

export function DiscardPendingDialog({
  row,
  onClose,
}: {
  row: Pick<SecretRow, "name" | "owner">;
  onClose: () => void;
}) {
  const { name, owner = "" } = row;
  const perform = async () => {
    const params = { path: { name: owner }, query: { secret: name } };
    await call(api.DELETE("/v1/apps/{name}/pending-secrets", { params }));
    return `The pending value of ${name} was discarded`;
  };
  return (
    <ActionDialog
      title={`Discard the pending value of ${name}?`}
      description={`The next deploy of ${owner} will not get it. If the running release has an earlier value, that one stays.`}
      command={command("secrets", "discard", name, "--app", owner)}
      submitLabel="Discard value"
      destructive
      perform={perform}
      onClose={onClose}
    />
  );
}
