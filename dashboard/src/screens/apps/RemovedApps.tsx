/** Removed apps that still hold data or can be restored: their list, and the dialog that purges one. */

import { Trash2, Undo2 } from "lucide-react";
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
import { onDemand } from "@/lib/onDemand";
import { useLive } from "@/live/topics";
import { keptInWords, keysOf, type RemovedApp, removedAppsOf } from "@/screens/apps/kept";
import { navigate } from "@/shell/route";
import type { KeptApp, RemovedApps, RestorableApp } from "@sdk/schema";

const RollbackDialog = onDemand(async () => (await import("@/screens/projects/RollbackDialog")).RollbackDialog);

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
  const [restoring, setRestoring] = useState<RestorableApp>();
  const apps = data ? removedAppsOf(data) : [];
  if (error && error.problem.code !== "scope") return <ProblemAlert error={error} onRetry={reload} />;
  if (apps.length === 0) return null;
  const close = () => {
    setPurging(undefined);
    reload();
  };
  return (
    <Card>
      <CardHeader
        title="Removed apps"
        description="Restore one, or deploy it again to get its data, secrets and settings back."
      />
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
          {apps.map((app) => (
            <RemovedRow key={app.name} app={app} onRestore={setRestoring} onPurge={() => setPurging(app.name)} />
          ))}
        </TableBody>
      </Table>
      {restoring && (
        <RollbackDialog
          kind="restore"
          name={restoring.name}
          checkpoint={restoring.checkpoint}
          onStarted={navigate}
          onClose={() => setRestoring(undefined)}
        />
      )}
      {purging && <PurgeDialog name={purging} onClose={close} />}
    </Card>
  );
}

interface RowProps {
  app: RemovedApp;
  onRestore: (group: RestorableApp) => void;
  onPurge: () => void;
}

function RemovedRow({ app, onRestore, onPurge }: RowProps) {
  const { kept, restorable } = app;
  return (
    <TableRow>
      <TableCell className="min-w-24">
        <p className="font-medium wrap-anywhere">{app.name}</p>
        {app.project && app.project !== app.name && <p className="text-xs text-muted-foreground">in {app.project}</p>}
      </TableCell>
      <TableCell className="wrap-anywhere">{kept ? keptInWords([kept]) : "no data"}</TableCell>
      <TableCell className="text-muted-foreground max-sm:hidden">
        {app.removedAt ? <Time at={app.removedAt} /> : "–"}
      </TableCell>
      <TableCell>
        <div className="flex justify-end gap-2 max-sm:flex-col">
          {restorable && (
            <ActionButton
              scope="admin"
              variant="outline"
              size="sm"
              aria-label={`Restore ${app.name}`}
              onClick={() => onRestore(restorable)}
            >
              <Undo2 className="max-sm:hidden" aria-hidden /> Restore
            </ActionButton>
          )}
          <ActionButton scope="admin" variant="outline" size="sm" aria-label={`Purge ${app.name}`} onClick={onPurge}>
            <Trash2 className="max-sm:hidden" aria-hidden /> Purge
          </ActionButton>
        </div>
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
      description="This deletes its data, secrets, settings and checkpoints, and cannot be undone."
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
