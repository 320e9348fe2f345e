import { Plus, UsersRound } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Empty, Loadable } from "@/components/states";
import { Time } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { command } from "@/lib/command";
import { plural } from "@/lib/format";
import { MissingScope } from "@/screens/credentials/MissingScope";
import { AddUserDialog, RemoveUserDialog, ResetUserDialog } from "@/screens/credentials/UserDialogs";
import { useScope } from "@/session/session";
import type { User } from "@sdk/schema";

type Choice = { action: "add" } | { action: "reset" | "remove"; name: string };

const WAITING = { invited: "The link has not been used yet", "link-expired": "The link has expired; reset the user" };

export function UsersCard() {
  const isAdmin = useScope("admin");
  const load = (signal: AbortSignal) => call(api.GET("/v1/users", { signal }));
  const users = useQuery(isAdmin ? "users" : null, load, { refreshMs: 5_000 });
  const [choice, choose] = useState<Choice>();
  const close = () => {
    choose(undefined);
    users.reload();
  };
  return (
    <Card>
      <CardHeader title="Users" description="A user signs in with a name and a password, from any browser or CLI.">
        <ActionButton scope="admin" size="sm" onClick={() => choose({ action: "add" })}>
          <Plus /> Add user
        </ActionButton>
      </CardHeader>
      {isAdmin ? (
        <Loadable state={users}>
          {(data) =>
            data.users.length === 0 ? (
              <Empty icon={UsersRound} title="No users yet" description="Add yourself first.">
                <Command text={command("users", "add", "NAME", "--scope", "admin")} />
              </Empty>
            ) : (
              <ul aria-label="Users" className="divide-y border-t">
                {data.users.map((user) => (
                  <UserRow key={user.name} user={user} choose={choose} />
                ))}
              </ul>
            )
          }
        </Loadable>
      ) : (
        <MissingScope scope="admin" purpose="manage users" />
      )}
      {choice?.action === "add" && <AddUserDialog onClose={close} />}
      {choice?.action === "reset" && <ResetUserDialog name={choice.name} onClose={close} />}
      {choice?.action === "remove" && <RemoveUserDialog name={choice.name} onClose={close} />}
    </Card>
  );
}

function UserRow({ user, choose }: { user: User; choose: (choice: Choice) => void }) {
  const { name } = user;
  const button = { scope: "admin", variant: "outline", size: "sm" } as const;
  return (
    <li className="flex flex-wrap items-center justify-between gap-x-3 gap-y-2 px-4 py-2">
      <div className="min-w-0">
        <div className="flex flex-wrap items-center gap-x-2">
          <span className="font-medium wrap-anywhere">{name}</span>
          {(user.apps?.map((app) => `app ${app}`) ?? [user.scope]).map((right) => (
            <Badge key={right} tone={right === "admin" ? "warning" : "neutral"}>
              {right}
            </Badge>
          ))}
          {user.totp && <Badge tone="success">Codes</Badge>}
        </div>
        <div className="text-[13px] text-muted-foreground">
          {user.state === "active" ? plural(user.sessions, "session") : WAITING[user.state]}
          {user.signed_in_at && (
            <>
              {" · last signed in "}
              <Time at={user.signed_in_at} />
            </>
          )}
        </div>
      </div>
      <div className="flex gap-2">
        <ActionButton {...button} aria-label={`Reset ${name}`} onClick={() => choose({ action: "reset", name })}>
          Reset
        </ActionButton>
        <ActionButton {...button} aria-label={`Remove ${name}`} onClick={() => choose({ action: "remove", name })}>
          Remove
        </ActionButton>
      </div>
    </li>
  );
}
