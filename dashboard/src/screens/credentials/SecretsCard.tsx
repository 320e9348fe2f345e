import { LockKeyhole, Pencil, Plus, RotateCw, Trash2, Undo2 } from "lucide-react";
import { useState } from "react";
import { Link } from "wouter";

import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Empty, Loadable, ProblemAlert } from "@/components/states";
import { Time } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Badge } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";
import { RestartDialog } from "@/screens/apps/RestartDialog";
import {
  DiscardPendingDialog,
  RemoveSecretDialog,
  type SecretChange,
  SetSecretDialog,
} from "@/screens/credentials/SecretDialogs";
import { type SecretRow, secretRows } from "@/screens/credentials/secrets";

type OpenDialog = { kind: "set"; row?: SecretRow } | { kind: "remove" | "discard"; row: SecretRow };

/** List, set and remove the secrets of the mesh and of its apps. */
export function SecretsCard() {
  const secrets = useLive("secrets");
  const [dialog, setDialog] = useState<OpenDialog>();
  const [change, setChange] = useState<SecretChange>();
  const close = () => setDialog(undefined);
  return (
    <Card>
      <CardHeader
        title="Secrets"
        description="Values are encrypted and cannot be read back. A replica gets them as environment variables when it starts."
      >
        <ActionButton scope="deploy" size="sm" onClick={() => setDialog({ kind: "set" })}>
          <Plus /> Add secret
        </ActionButton>
      </CardHeader>
      {change && <ChangeNotice change={change} onDismiss={() => setChange(undefined)} />}
      <Loadable state={secrets}>
        {(data) => {
          const rows = secretRows(data);
          return rows.length > 0 ? (
            <SecretsTable rows={rows} onOpen={setDialog} />
          ) : (
            <Empty
              icon={LockKeyhole}
              title="No secrets yet"
              description="Keep API keys and passwords here, not in an app's source."
            >
              <Command text={command("secrets", "set", "NAME")} />
            </Empty>
          );
        }}
      </Loadable>
      {dialog?.kind === "set" && <SetSecretDialog row={dialog.row} onChanged={setChange} onClose={close} />}
      {dialog?.kind === "remove" && <RemoveSecretDialog row={dialog.row} onChanged={setChange} onClose={close} />}
      {dialog?.kind === "discard" && <DiscardPendingDialog row={dialog.row} onClose={close} />}
    </Card>
  );
}

function SecretsTable({ rows, onOpen }: { rows: SecretRow[]; onOpen: (dialog: OpenDialog) => void }) {
  return (
    <Table label="Secrets">
      <TableHeader>
        <TableHead>Name</TableHead>
        <TableHead>Used by</TableHead>
        <TableHead className="max-sm:hidden">Updated</TableHead>
        <TableHead>
          <span className="sr-only">Actions</span>
        </TableHead>
      </TableHeader>
      <TableBody>
        {rows.map((row) => {
          const label = row.owner ? `${row.name} of ${row.owner}` : row.name;
          return (
            <TableRow key={label}>
              <TableCell>
                <span className="mr-2 font-mono text-[13px] font-medium wrap-anywhere">{row.name}</span>
                <Badge tone={row.owner ? "neutral" : "accent"}>{row.owner ? "One app" : "Shared"}</Badge>{" "}
                {row.pending && <Badge tone="warning">Pending deploy</Badge>}
              </TableCell>
              <TableCell>
                <div className="flex flex-wrap gap-x-3">
                  {row.apps.map((name) => (
                    <Link key={name} href={`/apps/${name}`} className="link wrap-anywhere">
                      {name}
                    </Link>
                  ))}
                  {row.apps.length === 0 && <span className="whitespace-nowrap text-muted-foreground">No app</span>}
                </div>
              </TableCell>
              <TableCell className="text-muted-foreground max-sm:hidden">
                <Time at={row.updatedAt} />
              </TableCell>
              <TableCell className="text-right whitespace-nowrap">
                {row.pending && (
                  <ActionButton
                    scope="deploy"
                    variant="ghost"
                    size="sm"
                    aria-label={`Discard the pending value of ${label}`}
                    onClick={() => onOpen({ kind: "discard", row })}
                  >
                    <Undo2 /> <span className="max-md:hidden">Discard</span>
                  </ActionButton>
                )}
                <ActionButton
                  scope="deploy"
                  variant="ghost"
                  size="sm"
                  aria-label={`Replace ${label}`}
                  onClick={() => onOpen({ kind: "set", row })}
                >
                  <Pencil /> <span className="max-md:hidden">Replace</span>
                </ActionButton>
                <ActionButton
                  scope="deploy"
                  variant="ghost"
                  size="sm"
                  aria-label={`Remove ${label}`}
                  onClick={() => onOpen({ kind: "remove", row })}
                >
                  <Trash2 /> <span className="max-md:hidden">Remove</span>
                </ActionButton>
              </TableCell>
            </TableRow>
          );
        })}
      </TableBody>
    </Table>
  );
}

/** Say when the last change takes effect. It stays until dismissed, because the user still has something to do. */
function ChangeNotice({ change, onDismiss }: { change: SecretChange; onDismiss: () => void }) {
  const deployed = useLive("apps").data?.apps ?? [];
  const running = deployed.filter((app) => change.apps.includes(app.name));
  const [restartingName, setRestartingName] = useState<string>();
  const dismiss = (
    <Button variant="outline" size="sm" onClick={onDismiss}>
      Dismiss
    </Button>
  );
  return (
    <Alert
      tone={change.warnings.length > 0 ? "warning" : "success"}
      title={change.title}
      action={dismiss}
      className="mx-4 mb-3"
    >
      {change.warnings.map((warning) => (
        <p key={warning}>Note: {warning}.</p>
      ))}
      {change.advice && <p>{change.advice}</p>}
      {running.length > 0 && <p>Running replicas keep their environment. Restart to apply the change:</p>}
      {running.map(({ name }) => (
        <div key={name} className="flex flex-wrap items-center gap-2 pt-1">
          <ActionButton
            scope="deploy"
            variant="outline"
            size="sm"
            aria-label={`Restart ${name}`}
            onClick={() => setRestartingName(name)}
          >
            <RotateCw /> Restart
          </ActionButton>
          <Command text={command("apps", "restart", name)} className="bg-card" />
        </div>
      ))}
      {restartingName && <Restart name={restartingName} onClose={() => setRestartingName(undefined)} />}
    </Alert>
  );
}

function Restart({ name, onClose }: { name: string; onClose: () => void }) {
  const { data, error } = useLive("app", { name });
  return data ? <RestartDialog app={data} onClose={onClose} /> : <ProblemAlert error={error} />;
}
