import { Globe, Plus } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { ActionButton, ActionDialog } from "@/components/actions";
import { Empty, Loadable } from "@/components/states";
import { Card, CardHeader } from "@/components/ui/card";
import { Checkbox, Field, Input } from "@/components/ui/input";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";
import { DomainRow, type OpenDialog, RemoveDialog, reportAdded, RetryDialog } from "@/screens/apps/DomainsTab";

export function DashboardDomainTab() {
  const domains = useLive("domains", {});
  const [dialog, setDialog] = useState<OpenDialog>();
  const close = () => setDialog(undefined);
  return (
    <Card>
      <CardHeader title="Dashboard domain" description="Serves this page and the API over HTTPS, on trusted nodes.">
        <ActionButton scope="admin" size="sm" onClick={() => setDialog({ kind: "add" })}>
          <Plus /> Add domain
        </ActionButton>
      </CardHeader>
      <Loadable state={domains}>
        {(data) => {
          const own = data.domains.filter((each) => each.dashboard || each.reserved);
          return own.length === 0 ? (
            <Empty icon={Globe} title="The dashboard has no domain" description="Add one to sign in from a phone." />
          ) : (
            <ul aria-label="Domains">
              {own.map((domain) => (
                <DomainRow key={domain.name} domain={domain} onOpen={setDialog} />
              ))}
            </ul>
          );
        }}
      </Loadable>
      {dialog?.kind === "add" && <AddDialog onClose={close} />}
      {dialog?.kind === "remove" && <RemoveDialog name={dialog.name} note={removalNote(dialog.name)} onClose={close} />}
      {dialog?.kind === "release" && <ReleaseDialog name={dialog.name} onClose={close} />}
      {dialog?.kind === "retry" && <RetryDialog name={dialog.name} onClose={close} />}
    </Card>
  );
}

function removalNote(name: string): string {
  const own = name === location.hostname ? ", including this one" : "";
  return `Browser sign-ins that were made there end${own}. The name stays reserved, so that no app gets it.`;
}

function ReleaseDialog({ name, onClose }: { name: string; onClose: () => void }) {
  return (
    <ActionDialog
      title={`Release ${name}?`}
      description="An app can then have this name, and could ask for the passwords that browsers have saved for it."
      command={command("domains", "remove", name, "--release")}
      submitLabel="Release name"
      destructive
      perform={async () => {
        await call(api.DELETE("/v1/domains/{name}", { params: { path: { name }, query: { release: true } } }));
        return `${name} was released`;
      }}
      onClose={onClose}
    />
  );
}

function AddDialog({ onClose }: { onClose: () => void }) {
  const [typed, setTyped] = useState("");
  const [inside, setInside] = useState(false);
  const name = typed.trim();
  const body = { name, dashboard: true, inside };
  return (
    <ActionDialog
      title="Serve the dashboard at a domain"
      description={`${inside ? "Inside visitors" : "Anyone who reaches a node"} can open the sign-in page. Point the name at your nodes.`}
      command={command("domains", "add", name || "DOMAIN", "--dashboard", ...(inside ? ["--inside"] : []))}
      submitLabel="Add domain"
      canSubmit={name !== ""}
      perform={async () => reportAdded(await call(api.POST("/v1/domains", { body })))}
      onClose={onClose}
    >
      <Field label="Domain" hint="Without https://. Choose a name that no app has served.">
        <Input
          inputMode="url"
          placeholder="cloud.example.com"
          value={typed}
          onChange={(event) => setTyped(event.target.value)}
        />
      </Field>
      <Checkbox
        label="Only for inside visitors"
        hint="By default, those with a private address, as on your LAN or VPN."
        checked={inside}
        onChange={() => setInside(!inside)}
      />
    </ActionDialog>
  );
}
