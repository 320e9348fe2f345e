import { KeyRound, MonitorSmartphone, Plus } from "lucide-react";
import { type ReactNode, useState } from "react";

import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Empty, Loadable } from "@/components/states";
import { Time } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { Table, TableBody, TableCell, TableHead, TableHeader, TableRow } from "@/components/ui/table";
import { useNow } from "@/lib/clock";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";
import { MissingScope } from "@/screens/credentials/MissingScope";
import { CreateTokenDialog, RevokeTokenDialog } from "@/screens/credentials/TokenDialogs";
import { useScope, useSession } from "@/session/session";
import type { Token } from "@sdk/schema";

export function ApiTokensCard() {
  const isAdmin = useScope("admin");
  const [isCreating, setCreating] = useState(false);
  const empty = (
    <Empty icon={KeyRound} title="No API tokens yet" description="Create one for each script or CI job.">
      <Command text={command("auth", "tokens", "create", "ci", "--scope", "deploy")} />
    </Empty>
  );
  return (
    <Card>
      <CardHeader title="API tokens" description="A token lets a script, a CI job or a remote CLI call the API.">
        <ActionButton scope="admin" size="sm" onClick={() => setCreating(true)}>
          <Plus /> Create token
        </ActionButton>
      </CardHeader>
      {isAdmin ? (
        <TokenList kind="api" label="API tokens" empty={empty} />
      ) : (
        <MissingScope scope="admin" purpose="list API tokens" />
      )}
      {isCreating && <CreateTokenDialog onClose={() => setCreating(false)} />}
    </Card>
  );
}

export function SignInsCard() {
  const isAdmin = useScope("admin");
  const empty = (
    <Empty
      icon={MonitorSmartphone}
      title="No browser sign-in is stored"
      description="This browser signed in while the mesh had no quorum, so its sign-in is temporary."
    />
  );
  return (
    <Card>
      <CardHeader
        title="Browser sign-ins"
        description="To sign in another browser, run this command and open its link."
      >
        <Command text={command("dashboard", "--print")} />
      </CardHeader>
      {isAdmin ? (
        <TokenList kind="browser" label="Browser sign-ins" empty={empty} />
      ) : (
        <MissingScope scope="admin" purpose="list browser sign-ins" />
      )}
    </Card>
  );
}

function TokenList({ kind, label, empty }: { kind: Token["kind"]; label: string; empty: ReactNode }) {
  const tokens = useLive("tokens");
  const [revoking, setRevoking] = useState<Token>();
  return (
    <>
      <Loadable state={tokens}>
        {(data) => {
          const shown = data.tokens.filter((token) => token.kind === kind).reverse();
          if (shown.length === 0) return empty;
          return (
            <Table label={label}>
              <TableHeader>
                <TableHead>Name</TableHead>
                <TableHead className="max-sm:hidden">Scopes</TableHead>
                <TableHead className="max-md:hidden">{kind === "api" ? "Created" : "Signed in"}</TableHead>
                <TableHead>Expires</TableHead>
                <TableHead>
                  <span className="sr-only">Actions</span>
                </TableHead>
              </TableHeader>
              <TableBody>
                {shown.map((token) => (
                  <TokenRow key={token.id} token={token} onRevoke={() => setRevoking(token)} />
                ))}
              </TableBody>
            </Table>
          );
        }}
      </Loadable>
      {revoking && <RevokeTokenDialog token={revoking} onClose={() => setRevoking(undefined)} />}
    </>
  );
}

function TokenRow({ token, onRevoke }: { token: Token; onRevoke: () => void }) {
  const isOwn = useSession((session) => session.tokenId === token.id);
  const isExpired = Date.parse(token.expires_at) <= useNow();
  const scopes = (token.apps?.map((app) => `app ${app}`) ?? token.scopes).map((scope) => (
    <Badge key={scope} tone={scope === "admin" ? "warning" : "neutral"}>
      {scope}
    </Badge>
  ));
  return (
    <TableRow>
      <TableCell className="py-2">
        <div className="flex flex-wrap items-center gap-x-2">
          <span className="font-medium wrap-anywhere">{token.name}</span>
          {token.user && <span className="text-muted-foreground">of {token.user}</span>}
          {isOwn && <Badge tone="accent">This browser</Badge>}
        </div>
        <div className="font-mono text-xs wrap-anywhere text-muted-foreground">{token.id}</div>
        <div className="mt-1 flex flex-wrap gap-1 sm:hidden">{scopes}</div>
      </TableCell>
      <TableCell className="max-sm:hidden">
        <div className="flex flex-wrap gap-1">{scopes}</div>
      </TableCell>
      <TableCell className="text-muted-foreground max-md:hidden">
        <Time at={token.created_at} />
      </TableCell>
      <TableCell className="text-muted-foreground">
        {isExpired ? <Badge tone="danger">Expired</Badge> : <Time at={token.expires_at} />}
      </TableCell>
      <TableCell className="text-right">
        <ActionButton scope="admin" variant="outline" size="sm" aria-label={`Revoke ${token.name}`} onClick={onRevoke}>
          Revoke
        </ActionButton>
      </TableCell>
    </TableRow>
  );
}
