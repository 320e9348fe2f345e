import { Eye, EyeOff } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { type Loaded, useAction } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command, CopyBox, CopyButton } from "@/components/Command";
import { Facts } from "@/components/Page";
import { Loadable, ProblemAlert } from "@/components/states";
import { Code } from "@/components/text";
import { Dialog } from "@/components/ui/dialog";
import { command, quote } from "@/lib/command";
import { connectionUrl, SUPERUSER, type Target, targetFlags } from "@/screens/sql/text";
import type { DatabaseLogins } from "@sdk/schema";

interface ConnectDialogProps {
  target: Target;
  /** The app that logs in with the target's role. */
  app: string | undefined;
  logins: Loaded<DatabaseLogins>;
  onClose: () => void;
}

export function ConnectDialog({ target, app, logins, onClose }: ConnectDialogProps) {
  const cli = app
    ? command("apps", "exec", app, "--", "printenv", "DATABASE_URL")
    : command("db", "url", "--tcp", ...targetFlags({ database: target.database }));
  return (
    <Dialog
      title="Connect to the database"
      description={`Use any PostgreSQL client${app ? `, with the login of the app ${app}` : ""}.`}
      onClose={onClose}
    >
      {/* A failover changes the address, and with it the superuser's password. */}
      <Loadable state={logins}>
        {(address) => <Details key={`${address.host} ${address.port}`} target={target} address={address} />}
      </Loadable>
      <Command text={cli} />
    </Dialog>
  );
}

function Details({ target, address }: { target: Target; address: DatabaseLogins }) {
  const role = target.role ?? SUPERUSER;
  const [password, setPassword] = useState<string>();
  const show = useAction(async () =>
    setPassword((await call(api.POST("/v1/db/logins/password", { body: { role } }))).password),
  );
  const secret = (
    <div className="flex items-start gap-1">
      <span data-password className="min-w-0 flex-1 font-mono text-[13px]">
        {password ?? "••••••••••••"}
      </span>
      {password && <CopyButton text={password} label="Copy password" className="-my-1.5" />}
      <ActionButton
        scope="admin"
        needsQuorum={false}
        variant="ghost"
        size="icon"
        aria-label={password ? "Hide password" : "Show password"}
        className="-my-1.5"
        onClick={() => (password ? setPassword(undefined) : void show.run())}
      >
        {password ? <EyeOff /> : <Eye />}
      </ActionButton>
    </div>
  );
  return (
    <>
      <Facts
        items={[
          ["Host", address.host],
          ["Port", address.port],
          ["Database", target.database],
          ["User", role],
          ["Password", secret],
        ]}
      />
      <ProblemAlert error={show.error} />
      <div className="grid grid-cols-1 gap-2">
        <CopyBox name="URL" text={connectionUrl(address, target, password)} />
        <CopyBox name="psql command" prompt="$" text={`psql ${quote(connectionUrl(address, target))}`} />
      </div>
      <p className="text-[13px] text-muted-foreground">
        {address.loopback ? (
          <>
            Only programs on this node's machine can connect. For others, use an SSH tunnel, or start the node with{" "}
            <Code>--sql 0.0.0.0:{address.port}</Code>.
          </>
        ) : (
          "Other machines must use TLS. The node's certificate is self-signed."
        )}
        {role === SUPERUSER && " The superuser has a different password at each node."}
      </p>
    </>
  );
}
