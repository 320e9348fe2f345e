import { Braces, ClipboardPaste, Pencil, Plus, Trash2, Undo2 } from "lucide-react";
import { type ReactNode, useState } from "react";
import { Link } from "wouter";

import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Empty, Loadable } from "@/components/states";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { cn } from "@/lib/cn";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";
import { type Editor, useEditor } from "@/screens/apps/settings/store";
import { type Entry, PasteDialog, VariableDialog } from "@/screens/apps/settings/VariableDialogs";
import {
  type Variable,
  variablesOf,
  withoutVariable,
  withUndone,
  withVariable,
} from "@/screens/apps/settings/variables";
import { DiscardPendingDialog } from "@/screens/credentials/SecretDialogs";
import type { App } from "@sdk/schema";

type OpenDialog = { kind: "paste" } | { kind: "set"; variable?: Variable } | { kind: "discard"; variable: Variable };

const APPLYING = "The changes are being applied.";
const KINDS = { secret: "Secret", shared: "Shared secret" };
const CHANGES = { added: ["New", "success"], changed: ["Changed", "accent"], removed: ["Removed", "danger"] } as const;

export function VariablesTab({ app }: { app: App }) {
  const editor = useEditor(app);
  const secrets = useLive("secrets");
  const [dialog, setDialog] = useState<OpenDialog>();
  const close = () => setDialog(undefined);
  const variables = secrets.data ? variablesOf(app.name, editor.current, secrets.data, editor.draft) : [];
  const add = (entries: Entry[]) => {
    editor.edit((draft) => entries.reduce((so, entry) => withVariable(so, editor.current, variables, entry), draft));
    close();
  };
  const button = { scope: "deploy", size: "sm", blockedBy: editor.isLocked ? APPLYING : undefined } as const;
  return (
    <Card>
      <CardHeader
        title="Variables"
        description="The app's environment. A secret is stored encrypted, and cannot be read back here."
      >
        <ActionButton {...button} variant="outline" onClick={() => setDialog({ kind: "paste" })}>
          <ClipboardPaste /> Paste .env
        </ActionButton>
        <ActionButton {...button} onClick={() => setDialog({ kind: "set" })}>
          <Plus /> Add variable
        </ActionButton>
      </CardHeader>
      <Loadable state={secrets}>
        {() =>
          variables.length > 0 ? (
            <ul aria-label="Variables">
              {variables.map((variable) => (
                <Row key={`${variable.kind} ${variable.name}`} variable={variable} editor={editor} onOpen={setDialog} />
              ))}
            </ul>
          ) : (
            <Empty icon={Braces} title={`${app.name} has no variables`} description="Add one, or paste a .env file.">
              <Command text={command("apps", "set", app.name, "env.NAME=VALUE")} />
            </Empty>
          )
        }
      </Loadable>
      {dialog?.kind === "paste" && <PasteDialog known={variables} onAdd={add} onClose={close} />}
      {dialog?.kind === "set" && (
        <VariableDialog variable={dialog.variable} known={variables} onAdd={add} onClose={close} />
      )}
      {dialog?.kind === "discard" && (
        <DiscardPendingDialog row={{ name: dialog.variable.name, owner: app.name }} onClose={close} />
      )}
    </Card>
  );
}

function Row({ variable, editor, onOpen }: { variable: Variable; editor: Editor; onOpen: (d: OpenDialog) => void }) {
  const { name, kind, value, change, pending } = variable;
  const { current, edit } = editor;
  const action = (label: string, icon: ReactNode, onClick: () => void) => (
    <ActionButton
      scope="deploy"
      variant="ghost"
      size="icon"
      aria-label={label}
      title={label}
      blockedBy={editor.isLocked ? APPLYING : undefined}
      onClick={onClick}
    >
      {icon}
    </ActionButton>
  );
  const text = cn("min-w-0 font-mono text-[13px] wrap-anywhere", change === "removed" && "line-through");
  return (
    <li className="flex items-center gap-2 border-t py-2 pr-2 pl-4">
      <div className="grid min-w-0 flex-1 items-center gap-x-4 gap-y-1 sm:grid-cols-2">
        <p className="flex flex-wrap items-center gap-x-2 gap-y-1">
          <span className={cn(text, "font-medium")}>{name}</span>
          {kind !== "plain" && <Badge>{KINDS[kind]}</Badge>}
          {change && <Badge tone={CHANGES[change][1]}>{CHANGES[change][0]}</Badge>}
          {pending && <Badge tone="warning">{pending === "value" ? "Pending deploy" : "Removal pending"}</Badge>}
        </p>
        <p className={cn(text, "line-clamp-3 whitespace-pre-wrap text-muted-foreground")}>
          {value === undefined ? "••••••••" : value || "(empty)"}
        </p>
      </div>
      <div className="flex w-24 shrink-0 justify-end">
        {kind === "shared" ? (
          <Link href="/credentials/secrets" aria-label={`Manage ${name}`} className="link px-2">
            Manage
          </Link>
        ) : (
          <>
            {change && change !== "added"
              ? action(`Undo the change of ${name}`, <Undo2 />, () => edit((old) => withUndone(old, variable)))
              : pending &&
                action(`Discard the pending change of ${name}`, <Undo2 />, () => onOpen({ kind: "discard", variable }))}
            {change !== "removed" && action(`Edit ${name}`, <Pencil />, () => onOpen({ kind: "set", variable }))}
            {change !== "removed" &&
              action(`Remove ${name}`, <Trash2 />, () => edit((old) => withoutVariable(old, current, variable)))}
          </>
        )}
      </div>
    </li>
  );
}
