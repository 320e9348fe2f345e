import { Globe, Plus, RotateCw, Trash2 } from "lucide-react";
import { useState } from "react";
import { toast } from "sonner";

import { api, call } from "@/api/client";
import { ActionButton, ActionDialog } from "@/components/actions";
import { Command } from "@/components/Command";
import { Empty, Loadable } from "@/components/states";
import { Code, ExternalLink, Sentence, Time } from "@/components/text";
import { Badge, type Tone } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Checkbox, Field, Input } from "@/components/ui/input";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";
import type { App, Certificate, Domain } from "@sdk/schema";

export type OpenDialog = { kind: "add" } | { kind: "remove" | "release" | "retry"; name: string };

export function DomainsTab({ app }: { app: App }) {
  const domains = useLive("domains", { app: app.name });
  const [dialog, setDialog] = useState<OpenDialog>();
  const close = () => setDialog(undefined);
  const target = domains.data?.domains.find((each) => each.app === app.name && !each.name.includes("*"))?.name;
  if (app.urls.length === 0) {
    return (
      <Card>
        <Empty icon={Globe} title="A worker has no domains" description={`${app.name} serves no HTTP requests.`} />
      </Card>
    );
  }
  return (
    <>
      <Card>
        <CardHeader title="Domains" description="Point each domain's DNS record at one or more of your nodes.">
          <ActionButton scope="deploy" size="sm" onClick={() => setDialog({ kind: "add" })}>
            <Plus /> Add domain
          </ActionButton>
        </CardHeader>
        <Loadable state={domains}>
          {(data) =>
            data.domains.length === 0 ? (
              <Empty
                icon={Globe}
                title="No domains yet"
                description={`Add one to serve ${app.name} under your own name.`}
              />
            ) : (
              <>
                <ul aria-label="Domains">
                  {data.domains.map((domain) => (
                    <DomainRow key={domain.name} domain={domain} onOpen={setDialog} />
                  ))}
                </ul>
                {data.acme_directory === null && (
                  <p className="border-t px-4 py-3 text-[13px] text-muted-foreground">
                    No node serves HTTPS. Start one with <Code>--https</Code> to get certificates automatically.
                  </p>
                )}
              </>
            )
          }
        </Loadable>
      </Card>
      <Command text={command("domains", "list", "--app", app.name)} />
      {dialog?.kind === "add" && <AddDialog app={app.name} target={target} onClose={close} />}
      {dialog?.kind === "remove" && <RemoveDialog name={dialog.name} onClose={close} />}
      {dialog?.kind === "retry" && <RetryDialog name={dialog.name} onClose={close} />}
    </>
  );
}

const CERTIFICATES: Record<Certificate["state"], [string, Tone]> = {
  off: ["HTTP only", "neutral"],
  pending: ["Certificate pending", "accent"],
  failed: ["Certificate failed", "danger"],
  valid: ["Certificate valid", "success"],
  expired: ["Certificate expired", "danger"],
};
const SOURCES = { manifest: "Listed in app.yaml", suffix: "From the domain suffix" };

export function DomainRow({ domain, onOpen }: { domain: Domain; onOpen: (dialog: OpenDialog) => void }) {
  const { name, source, certificate } = domain;
  const { state, error, hint, expires_at, next_attempt_at } = certificate;
  const [label, tone] = CERTIFICATES[state];
  return (
    <li className="flex flex-wrap items-center gap-x-4 gap-y-2 border-t px-4 py-2.5">
      <div className="grid min-w-0 flex-1 basis-56 gap-1 wrap-anywhere">
        <div className="flex flex-wrap items-center gap-x-3 gap-y-1">
          {name.includes("*") || domain.reserved ? (
            <span className="font-medium">{name}</span>
          ) : (
            <ExternalLink href={domain.url} className="font-medium">
              {name}
            </ExternalLink>
          )}
          {domain.redirect && <span className="text-[13px] text-muted-foreground">Redirects to {domain.redirect}</span>}
          {domain.reserved ? (
            <Badge>Reserved</Badge>
          ) : (
            <Badge dot tone={tone}>
              {domain.dashboard && state === "off" ? "No certificate" : label}
            </Badge>
          )}
          {domain.inside && <Badge>Inside only</Badge>}
        </div>
        {error && <p className="text-[13px] text-danger">{error}</p>}
        {hint && (
          <p className="text-[13px]">
            <Sentence text={hint} />
          </p>
        )}
        <p className="flex flex-wrap gap-x-4 text-[13px] text-muted-foreground empty:hidden">
          {expires_at && (
            <span>
              {state === "expired" ? "Expired" : "Expires"} <Time at={expires_at} />
            </span>
          )}
          {next_attempt_at && (
            <span>
              {error ? "Next attempt" : "Renews"} <Time at={next_attempt_at} />
            </span>
          )}
        </p>
      </div>
      <div className="flex items-center gap-2">
        {error && (
          <ActionButton
            scope="deploy"
            variant="outline"
            size="sm"
            aria-label={`Retry ${name}`}
            onClick={() => onOpen({ kind: "retry", name })}
          >
            <RotateCw /> Retry
          </ActionButton>
        )}
        {source === "command" ? (
          <ActionButton
            scope={domain.dashboard || domain.reserved ? "admin" : "deploy"}
            variant="outline"
            size="sm"
            aria-label={`${domain.reserved ? "Release" : "Remove"} ${name}`}
            onClick={() => onOpen({ kind: domain.reserved ? "release" : "remove", name })}
          >
            <Trash2 /> {domain.reserved ? "Release" : "Remove"}
          </ActionButton>
        ) : (
          <span className="text-[13px] text-muted-foreground">{SOURCES[source]}</span>
        )}
      </div>
    </li>
  );
}

/** `target` is the app's domain that a new one can redirect to, if it has any. */
function AddDialog({ app, target, onClose }: { app: string; target: string | undefined; onClose: () => void }) {
  const [typed, setTyped] = useState("");
  const [redirect, setRedirect] = useState<string>();
  const name = typed.trim();
  const body = redirect ? { name, redirect } : { name, app };
  return (
    <ActionDialog
      title={`Add a domain to ${app}`}
      description="Every node will send requests for this name to the app."
      command={command("domains", "add", name || "DOMAIN", ...(redirect ? ["--redirect", redirect] : ["--app", app]))}
      submitLabel="Add domain"
      canSubmit={name !== ""}
      perform={async () => reportAdded(await call(api.POST("/v1/domains", { body })))}
      onClose={onClose}
    >
      <Field label="Domain" hint="Without https://. It may have a path or a wildcard: example.com/api, *.example.com.">
        <Input
          inputMode="url"
          placeholder="shop.example.com"
          value={typed}
          onChange={(event) => setTyped(event.target.value)}
        />
      </Field>
      {target && (
        <Checkbox
          label={`Redirect to ${target}`}
          checked={redirect !== undefined}
          onChange={() => setRedirect(redirect ? undefined : target)}
        />
      )}
    </ActionDialog>
  );
}

/** Confirm a new domain. A confirmation with warnings stays until it is closed. */
export function reportAdded({ name, access, warnings }: Domain): void {
  const title = `${name} was added`;
  if (!warnings?.length) return void toast.success(title, { description: access && <Sentence text={access} /> });
  toast.warning(title, { description: <Sentence text={warnings.join("; ")} />, duration: Infinity, closeButton: true });
}

export function RemoveDialog({ name, note = "", onClose }: { name: string; note?: string; onClose: () => void }) {
  return (
    <ActionDialog
      title={`Remove ${name}?`}
      description={`The nodes stop answering under this name. ${note}`}
      command={command("domains", "remove", name)}
      submitLabel="Remove domain"
      destructive
      perform={async () => {
        await call(api.DELETE("/v1/domains/{name}", { params: { path: { name } } }));
        return `${name} was removed`;
      }}
      onClose={onClose}
    />
  );
}

export function RetryDialog({ name, onClose }: { name: string; onClose: () => void }) {
  return (
    <ActionDialog
      title={`Retry the certificate for ${name}?`}
      description="Fix the cause first. Certificate authorities allow only a few failed orders an hour."
      command={command("domains", "retry", name)}
      submitLabel="Retry now"
      perform={async () => {
        await call(api.POST("/v1/domains/{name}/retry", { params: { path: { name } } }));
        return `Ordering a certificate for ${name}`;
      }}
      onClose={onClose}
    />
  );
}
