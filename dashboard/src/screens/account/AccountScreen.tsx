import { UserRound } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { useAction, useQuery } from "@/api/hooks";
import { Page } from "@/components/Page";
import { Empty, Loadable, ProblemAlert } from "@/components/states";
import { Time } from "@/components/text";
import { Badge } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card, CardHeader } from "@/components/ui/card";
import { ChangePasswordDialog, DisableCodesDialog, EnableCodesDialog } from "@/screens/account/AccountDialogs";
import { signOut, useSession } from "@/session/session";
import type { OwnAccount, Token, TotpKey } from "@sdk/schema";

export function AccountScreen() {
  const user = useSession((session) => session.user);
  return (
    <Page title="Your account" description={user}>
      {user ? (
        <AccountCards />
      ) : (
        <Card>
          <Empty icon={UserRound} title="This browser signed in without an account" />
        </Card>
      )}
    </Page>
  );
}

export function AccountCards() {
  const account = useQuery("account", (signal) => call(api.GET("/v1/account", { signal })), { refreshMs: 5_000 });
  return (
    <Loadable state={account}>
      {(data) => (
        <>
          <SignInCard account={data} reload={account.reload} />
          <Card>
            <CardHeader title="Sessions" description="Where you are signed in, and the tokens that you created." />
            <ul aria-label="Sessions" className="divide-y border-t">
              {data.sessions.map((each) => (
                <SessionRow key={each.id} session={each} isOwn={each.id === data.current} reload={account.reload} />
              ))}
            </ul>
          </Card>
        </>
      )}
    </Loadable>
  );
}

function SignInCard({ account: { user }, reload }: { account: OwnAccount; reload: () => void }) {
  const [dialog, setDialog] = useState<"password" | "codes-off" | TotpKey>();
  const setUp = useAction(async () => setDialog(await call(api.GET("/v1/account/totp-key"))));
  const close = () => {
    setDialog(undefined);
    reload();
  };
  return (
    <Card className="divide-y">
      <CardHeader title="Password" description="If you forget it, an admin can reset your account.">
        <Button variant="outline" size="sm" onClick={() => setDialog("password")}>
          Change password
        </Button>
      </CardHeader>
      <CardHeader
        title="Authenticator app"
        description={user.totp ? "Signing in needs a code from your app." : "Signing in needs only your password."}
      >
        <Button variant="outline" size="sm" onClick={() => (user.totp ? setDialog("codes-off") : void setUp.run())}>
          {user.totp ? "Turn off codes" : "Set up codes"}
        </Button>
      </CardHeader>
      <ProblemAlert error={setUp.error} className="m-4" />
      {dialog === "password" && <ChangePasswordDialog onClose={close} />}
      {dialog === "codes-off" && <DisableCodesDialog onClose={close} />}
      {typeof dialog === "object" && <EnableCodesDialog totp={dialog} onClose={close} />}
    </Card>
  );
}

function SessionRow({ session, isOwn, reload }: { session: Token; isOwn: boolean; reload: () => void }) {
  const end = useAction(async () => {
    if (isOwn) return signOut();
    await call(api.DELETE("/v1/account/sessions/{id}", { params: { path: { id: session.id } } }));
    reload();
  });
  const isToken = !session.is_session && session.kind === "api";
  const verb = isOwn ? "Sign out" : isToken ? "Revoke" : "End";
  return (
    <li className="grid gap-2 px-4 py-2">
      <div className="flex items-center justify-between gap-3">
        <div className="min-w-0">
          <div className="flex flex-wrap items-center gap-x-2">
            <span className="font-medium wrap-anywhere">{session.name}</span>
            {isOwn && <Badge tone="accent">This browser</Badge>}
            {isToken && <Badge>API token</Badge>}
          </div>
          <div className="text-[13px] text-muted-foreground">
            Started <Time at={session.created_at} />, expires <Time at={session.expires_at} />
          </div>
        </div>
        <Button
          variant="outline"
          size="sm"
          aria-label={`${verb} ${session.name}`}
          busy={end.busy}
          onClick={() => void end.run()}
        >
          {verb}
        </Button>
      </div>
      <ProblemAlert error={end.error} />
    </li>
  );
}
