import {
  Ellipsis,
  KeyRound,
  Lock,
  LockOpen,
  type LucideIcon,
  Plug,
  RotateCw,
  ShieldCheck,
  Trash2,
  UserCheck,
} from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { useAction } from "@/api/hooks";
import { ActionButton, useBlocked } from "@/components/actions";
import { Command } from "@/components/Command";
import { Loadable, ProblemAlert } from "@/components/states";
import { Time } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { DropdownMenu, DropdownMenuItem, DropdownMenuSeparator } from "@/components/ui/dropdown-menu";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { useNow } from "@/lib/clock";
import { command } from "@/lib/command";
import { formatDuration } from "@/lib/format";
import { useProviders, useVault } from "@/screens/providers/data";
import * as dialogs from "@/screens/providers/LoginDialogs";
import { rotationStatus } from "@/screens/providers/rotation";
import { TaskList } from "@/screens/providers/TaskList";
import type { HostingProvider, VaultEntry, VaultStatus } from "@sdk/schema";

const LOGIN_TASKS = ["check-login", "rotate", "logout", "allow"] as const;
const LOGIN_DIALOGS = {
  token: dialogs.TokenDialog,
  rotate: dialogs.RotateDialog,
  check: dialogs.CheckDialog,
  keeper: dialogs.KeeperDialog,
  logout: dialogs.LogoutDialog,
};
type LoginAction = keyof typeof LOGIN_DIALOGS;

/** An action that the user has chosen, and the entry as it was at that moment. */
interface Chosen {
  action: LoginAction;
  provider: HostingProvider;
  entry?: VaultEntry;
}

/** List the hosting providers and their logins, and the state of the vault that holds those. */
export function ProvidersTab() {
  const vault = useVault();
  const providers = useProviders();
  const [chosen, setChosen] = useState<Chosen>();
  return (
    <>
      <TaskList actions={LOGIN_TASKS} />
      <Card>
        <CardHeader
          title="Providers"
          description="Logins with which freecloud creates hosted nodes and static sites."
        />
        <Loadable state={providers} rows={5}>
          {(list) => (
            <Loadable state={vault} rows={5}>
              {(status) => <ProvidersTable providers={list} vault={status} onChoose={setChosen} />}
            </Loadable>
          )}
        </Loadable>
      </Card>
      {vault.data && <VaultCard vault={vault.data} />}
      {chosen && <LoginDialog {...chosen} onClose={() => setChosen(undefined)} />}
    </>
  );
}

function LoginDialog({ action, entry, ...props }: Chosen & { onClose: () => void }) {
  const Content = LOGIN_DIALOGS[action];
  return entry ? <Content entry={entry} {...props} /> : <dialogs.TokenDialog {...props} />;
}

interface TableProps {
  vault: VaultStatus;
  onChoose: (chosen: Chosen) => void;
}

function ProvidersTable({ providers, ...props }: TableProps & { providers: HostingProvider[] }) {
  return (
    <Table label="Providers">
      <TableHeader>
        <TableHead>Provider</TableHead>
        <TableHead>Login</TableHead>
        <TableHead className="max-md:hidden">Issued</TableHead>
        <TableHead className="max-sm:hidden">Rotation</TableHead>
        <TableHead className="max-sm:hidden">Keepers</TableHead>
        <TableHead>
          <span className="sr-only">Actions</span>
        </TableHead>
      </TableHeader>
      <TableBody>
        {providers.map((provider) => (
          <ProviderRow key={provider.name} provider={provider} {...props} />
        ))}
      </TableBody>
    </Table>
  );
}

function ProviderRow({ provider, vault, onChoose }: TableProps & { provider: HostingProvider }) {
  const now = useNow();
  const entry = vault.entries.find((each) => each.name === provider.name);
  const rotation = entry && rotationStatus(entry, now);
  const keepers = entry?.keepers.map((id) => vault.nodes.find((node) => node.id === id)?.name ?? id).join(", ");
  const choose = (action: LoginAction) => onChoose({ action, provider, entry });
  return (
    <TableRow data-provider={provider.name}>
      <TableCell>
        <p className="font-medium">{provider.title}</p>
        <p className="text-xs whitespace-nowrap text-muted-foreground">
          {provider.hosts === "nodes" ? "Hosted nodes" : "Static sites"}
        </p>
      </TableCell>
      <TableCell>
        <Badge dot tone={!entry ? "neutral" : rotation?.isDue ? "warning" : "success"}>
          {!entry ? "None" : entry.kind === "oauth" ? "OAuth" : "Token"}
        </Badge>
        {rotation?.isDue && <p className="text-xs text-warning sm:hidden">Rotation is due</p>}
      </TableCell>
      <TableCell className="text-muted-foreground max-md:hidden">
        {entry ? <Time at={new Date(entry.issued_ms).toISOString()} /> : "–"}
      </TableCell>
      <TableCell className="max-sm:hidden">
        <p className={!rotation ? "text-muted-foreground" : rotation.isDue ? "font-medium text-warning" : undefined}>
          {rotation?.when ?? "–"}
        </p>
        {rotation?.note && <p className="text-xs text-muted-foreground">{rotation.note}</p>}
      </TableCell>
      <TableCell className="wrap-anywhere max-sm:hidden">
        {keepers || <span className="text-muted-foreground">{entry ? "None" : "–"}</span>}
      </TableCell>
      <TableCell className="text-right whitespace-nowrap">
        <ActionButton
          scope="admin"
          variant={entry ? "ghost" : "outline"}
          size="sm"
          aria-label={`${entry ? "Rotate" : "Connect"} ${provider.title}`}
          onClick={() => choose(entry?.automatic ? "rotate" : "token")}
        >
          {entry ? <RotateCw /> : <Plug />}{" "}
          <span className={entry && "max-md:hidden"}>{entry ? "Rotate" : "Connect"}</span>
        </ActionButton>
        {entry && <LoginMenu title={provider.title} isKeeper={entry.keepers.includes(vault.node)} onChoose={choose} />}
      </TableCell>
    </TableRow>
  );
}

function LoginMenu(props: { title: string; isKeeper: boolean; onChoose: (action: LoginAction) => void }) {
  const blocked = useBlocked("admin");
  const item = (action: LoginAction, Icon: LucideIcon, label: string) => (
    <DropdownMenuItem destructive={action === "logout"} disabled={!!blocked} onSelect={() => props.onChoose(action)}>
      <Icon aria-hidden />
      {label}
    </DropdownMenuItem>
  );
  const trigger = (
    <Button variant="ghost" size="icon" aria-label={`Actions for ${props.title}`}>
      <Ellipsis />
    </Button>
  );
  return (
    <DropdownMenu trigger={trigger}>
      {item("check", UserCheck, "Check the login")}
      {item("token", KeyRound, "Enter a new token")}
      {!props.isKeeper && item("keeper", ShieldCheck, "Make this node a keeper")}
      <DropdownMenuSeparator />
      {item("logout", Trash2, "Remove")}
      {blocked && <p className="max-w-52 px-2 pb-1.5 text-xs text-muted-foreground">{blocked}</p>}
    </DropdownMenu>
  );
}

function VaultCard({ vault }: { vault: VaultStatus }) {
  const [dialog, setDialog] = useState<"init" | "unlock">();
  const lock = useAction(() => call(api.POST("/v1/vault/lock")));
  const node = vault.nodes.find((each) => each.id === vault.node)?.name ?? "this node";
  const state = !vault.exists ? "init" : vault.unlocked ? "lock" : "unlock";
  const { Icon, label, text } = {
    init: {
      Icon: KeyRound,
      label: "Create vault",
      text: "This mesh has no vault yet. It will hold the logins, encrypted with a passphrase.",
    },
    unlock: {
      Icon: LockOpen,
      label: "Unlock",
      text: `Locked on ${node}. Only keepers can read a login without the passphrase.`,
    },
    lock: {
      Icon: Lock,
      label: "Lock",
      text: `Unlocked on ${node} for another ${formatDuration(vault.unlocked_for_s)}. Locking stops its running provider tasks.`,
    },
  }[state];
  const close = () => setDialog(undefined);
  return (
    <Card data-vault={!vault.exists ? "missing" : vault.unlocked ? "unlocked" : "locked"}>
      <CardHeader title="Vault" description={text}>
        {vault.unlocked && <Badge tone="warning">Unlocked</Badge>}
        <ActionButton
          scope="admin"
          needsQuorum={state !== "lock"}
          variant="outline"
          size="sm"
          busy={lock.busy}
          onClick={() => (state === "lock" ? void lock.run() : setDialog(state))}
        >
          <Icon aria-hidden /> {label}
        </ActionButton>
      </CardHeader>
      <CardContent className="grid grid-cols-1 gap-3">
        <ProblemAlert error={lock.error} />
        <Command text={command("vault", state)} />
      </CardContent>
      {dialog === "init" && <dialogs.CreateVaultDialog onClose={close} />}
      {dialog === "unlock" && <dialogs.UnlockDialog onClose={close} />}
    </Card>
  );
}
