/** Removed apps that still hold data: their list, and the dialog that deletes it. */

import { Trash2 } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { type Loaded, useQuery } from "@/api/hooks";
import { ActionButton, ActionDialog } from "@/components/actions";
import { Loadable, ProblemAlert } from "@/components/states";
import { Time } from "@/components/text";
import { Card, CardHeader } from "@/components/ui/card";
import { Field, Input } from "@/components/ui/input";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";
import { keptInWords, keysOf } from "@/screens/apps/kept";
import type { KeptApp, RemovedApps } from "@sdk/schema";

/** Load the removed apps. They have no live topic, so they are loaded again when an app comes or goes. */
export function useRemovedApps(): Loaded<RemovedApps> {
  const names = useLive("apps").data?.apps.map(({ name }) => name);
  return useQuery(names ? `removed-apps/${names.join()}` : null, (signal) =>
    call(api.GET("/v1/removed-apps", { signal })),
  );
}

/** List the removed apps; nothing if there are none. */
export function RemovedAppsCard() {
  const { data, error, reload } = useRemovedApps();
  const [purging, setPurging] = useState<string>();
  if (error && error.problem.code !== "scope") return <ProblemAlert error={error} onRetry={reload} />;
  if (!data?.apps.length) return null;
  const close = () => {
    setPurging(undefined);
    reload();
  };
  return (
    <Card>
      <CardHeader title="Removed apps" description="Deploy one again to get its data, secrets and settings back." />
      <Table label="Removed apps">
        <TableHeader>
          <TableHead>Name</TableHead>
          <TableHead>Holds</TableHead>
          <TableHead className="max-sm:hidden">Removed</TableHead>
          <TableHead>
            <span className="sr-only">Actions</span>
          </TableHead>
        </TableHeader>
        <TableBody>
          {data.apps.map((app) => (
            <RemovedRow key={app.name} app={app} onPurge={() => setPurging(app.name)} />
          ))}
        </TableBody>
      </Table>
      {purging && <PurgeDialog name={purging} onClose={close} />}
    </Card>
  );
}

function RemovedRow({ app, onPurge }: { app: KeptApp; onPurge: () => void }) {
  return (
    <TableRow>
      <TableCell>
        <p className="font-medium wrap-anywhere">{app.name}</p>
        {app.project && app.project !== app.name && <p className="text-xs text-muted-foreground">in {app.project}</p>}
      </TableCell>
      <TableCell className="wrap-anywhere">{keptInWords([app])}</TableCell>
      <TableCell className="text-muted-foreground max-sm:hidden">
        {app.removed_at ? <Time at={app.removed_at} /> : "–"}
      </TableCell>
      <TableCell className="text-right">
        <ActionButton scope="admin" variant="outline" size="sm" aria-label={`Purge ${app.name}`} onClick={onPurge}>
          <Trash2 className="max-sm:hidden" aria-hidden /> Purge
        </ActionButton>
      </TableCell>
    </TableRow>
  );
}

function PurgeDialog({ name, onClose }: { name: string; onClose: () => void }) {
  const [typed, setTyped] = useState("");
  const path = { name };
  const preview = useQuery(`purge/${name}`, (signal) =>
    call(api.DELETE("/v1/removed-apps/{name}", { params: { path, query: { dry_run: true } }, signal })),
  );
  return (
    <ActionDialog
      title={`Purge ${name}?`}
      description="This deletes its data, secrets and settings, and cannot be undone."
      command={command("apps", "purge", name)}
      submitLabel="Delete permanently"
      destructive
      canSubmit={!!preview.data && typed.trim() === name}
      perform={async () => {
        await call(api.DELETE("/v1/removed-apps/{name}", { params: { path } }));
        return `${name} was purged`;
      }}
      onClose={onClose}
    >
      <Loadable state={preview}>
        {({ apps }) => (
          <ul aria-label="Effects" className="list-disc space-y-1 pl-5 text-[13px] wrap-anywhere">
            {apps.flatMap(effectsOf).map((text, index) => (
              <li key={index}>{text}</li>
            ))}
          </ul>
        )}
      </Loadable>
      <Field label={`Type ${name} to confirm`}>
        <Input value={typed} onChange={(event) => setTyped(event.target.value)} />
      </Field>
    </ActionDialog>
  );
}

function effectsOf(app: KeptApp): string[] {
  const data = app.data
    .filter(({ kind }) => kind !== "app")
    .map(({ text, purged, used_by }) => {
      if (purged) return `Deletes ${text}`;
      return used_by.length > 0 ? `Keeps ${text}, which is also used by ${used_by.join(", ")}` : `Keeps ${text}`;
    });
  return [...data, ...keysOf(app).map((text) => `Deletes ${text} of ${app.name}`)];
}
