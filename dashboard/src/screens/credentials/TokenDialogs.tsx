import { useState } from "react";

import { api, call } from "@/api/client";
import { ActionDialog } from "@/components/actions";
import { CopyBox } from "@/components/Command";
import { Code } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { Checkbox, Field, Input, Select } from "@/components/ui/input";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";
import { useDependents } from "@/screens/credentials/dependents";
import { FurtherApps } from "@/screens/credentials/FurtherApps";
import { type Lifetime, parseLifetime } from "@/screens/credentials/lifetime";
import { LifetimeField } from "@/screens/credentials/LifetimeField";
import { RevealDialog } from "@/screens/credentials/RevealDialog";
import { signOut, useSession } from "@/session/session";
import type { Token } from "@sdk/schema";

type Scope = Token["scopes"][number];

export const SCOPES: [Scope, string][] = [
  ["read", "View nodes, apps, logs, metrics and events."],
  ["deploy", "Deploy, scale and remove apps; set secrets and domains. Includes read."],
  ["data", "Read and change all files and databases, and give them to apps. Includes read."],
  ["admin", "Do everything, including managing nodes, users and tokens."],
];
const LIFETIMES: Lifetime[] = ["1h", "1d", "7d", "30d", "90d", "365d"];
const NAME_MAX = 63;

export function CreateTokenDialog({ onClose }: { onClose: () => void }) {
  const [typedName, setName] = useState("");
  const [scopes, setScopes] = useState<Scope[]>(["read"]);
  const [lifetime, setLifetime] = useState<Lifetime>("90d");
  const apps = useLive("apps").data?.apps ?? [];
  const [chosen, setChosen] = useState<string[]>([]);
  const app = chosen[0] ?? "";
  const name = typedName.trim();
  const nameError = [...name].length > NAME_MAX ? `A name has at most ${NAME_MAX} characters.` : undefined;
  const rights = app ? chosen.flatMap((each) => ["--app", each]) : scopes.flatMap((scope) => ["--scope", scope]);
  const flags = [...rights, "--expires", lifetime];
  const words = name.startsWith("-") ? [...flags, "--", name] : [name || "NAME", ...flags];
  const body = { name, ...(app ? { apps: chosen } : { scopes }), life_ms: parseLifetime(lifetime).ms };
  return (
    <RevealDialog
      title="Create an API token"
      description="Give it only the scopes that it needs."
      command={command("auth", "tokens", "create", ...words)}
      submitLabel="Create token"
      canSubmit={name !== "" && !nameError && (app !== "" || scopes.length > 0)}
      create={() => call(api.POST("/v1/tokens", { body }))}
      reveal={({ token }) => <NewTokenDialog name={name} secret={token} onClose={onClose} />}
      onClose={onClose}
    >
      <Field label="Name" error={nameError}>
        <Input value={typedName} placeholder="ci" onChange={(event) => setName(event.target.value)} />
      </Field>
      <Field label="Applies to" hint={app && "It can deploy this app, but cannot give it access that it lacks now."}>
        <Select value={app} onChange={({ target }) => setChosen(target.value ? [target.value] : [])}>
          <option value="">The whole mesh</option>
          {apps.map((each) => (
            <option key={each.name} value={each.name}>
              Only {each.name}
            </option>
          ))}
        </Select>
      </Field>
      <FurtherApps names={apps.map((each) => each.name)} chosen={chosen} onChange={setChosen} />
      <fieldset hidden={app !== ""} className="grid gap-2">
        <legend className="mb-1.5 font-medium">Scopes</legend>
        {SCOPES.map(([scope, hint]) => (
          <Checkbox
            key={scope}
            label={scope}
            hint={hint}
            checked={scopes.includes(scope)}
            onChange={({ target }) =>
              setScopes(target.checked ? [...scopes, scope] : scopes.filter((s) => s !== scope))
            }
          />
        ))}
        {scopes.length === 0 && <p className="text-[13px] text-danger">Choose at least one scope.</p>}
      </fieldset>
      <LifetimeField choices={LIFETIMES} value={lifetime} onChange={setLifetime} />
    </RevealDialog>
  );
}

function NewTokenDialog({ name, secret, onClose }: { name: string; secret: string; onClose: () => void }) {
  return (
    <Dialog title="Token created" description={name} onClose={onClose}>
      <Alert tone="warning" title="Copy the token now">
        It is shown only once. The mesh stores only its hash.
      </Alert>
      <CopyBox text={secret} name="token" />
      <p className="text-muted-foreground">
        Send it in an <Code>Authorization: Bearer</Code> header, or set <Code>FREECLOUD_TOKEN</Code> and run{" "}
        <Code>freecloud</Code> with <Code>--node</Code>.
      </p>
      <DialogFooter>
        <Button onClick={onClose}>Done</Button>
      </DialogFooter>
    </Dialog>
  );
}

export function RevokeTokenDialog({ token, onClose }: { token: Token; onClose: () => void }) {
  const isOwn = useSession((session) => session.tokenId === token.id);
  const isApiToken = token.kind === "api" && !token.is_session;
  const { fields, query, flags, isDecided } = useDependents(isApiToken ? { token: token.id } : null);
  const perform = async () => {
    await call(api.DELETE("/v1/tokens/{id}", { params: { path: { id: token.id }, query } }));
    if (isOwn) await signOut();
    return `Revoked ${token.name}`;
  };
  const effect = token.kind === "browser" ? "That browser is signed out." : "Programs that use it lose their access.";
  return (
    <ActionDialog
      title={`Revoke ${token.name}?`}
      description={`${isOwn ? "This is the browser that you are using. You will be signed out." : effect} This cannot be undone.`}
      command={command("auth", "tokens", "revoke", token.id, ...flags)}
      canSubmit={isDecided}
      submitLabel={isOwn ? "Revoke and sign out" : "Revoke"}
      destructive
      perform={perform}
      onClose={onClose}
    >
      {fields}
    </ActionDialog>
  );
}
