import { type ReactNode, type SubmitEvent, useState } from "react";

import { useAction } from "@/api/hooks";
import { Command } from "@/components/Command";
import { ProblemAlert } from "@/components/states";
import { Button } from "@/components/ui/button";
import { Card } from "@/components/ui/card";
import { Field, Input } from "@/components/ui/input";
import { PasswordForm, WelcomeForm } from "@/session/PasswordForms";
import { signInWithToken, startSession, useSession } from "@/session/session";
import { Logo } from "@/shell/Logo";

/** Refusals that the page detects itself. */
const FINAL_CODES = ["token", "sign-in.browser"];

export function SignInScreen() {
  const problem = useSession((session) => session.problem);
  const retry = useAction(startSession);
  // Only a refusal (401 or 403) is final. After any other failure the stored key may still be good.
  const canRetry =
    problem && ![401, 403].includes(problem.problem.status) && !FINAL_CODES.includes(problem.problem.code);
  return (
    <Frame title="Sign in to the dashboard">
      <ProblemAlert error={problem ?? undefined} onRetry={canRetry ? () => void retry.run() : undefined} />
      <PasswordForm />
      <Or />
      <div className="grid gap-2">
        <p>Run this on a node to open a signed-in browser:</p>
        <Command text="freecloud dashboard" />
        <p className="text-[13px] text-muted-foreground">
          Add <code className="font-mono">--print</code> to get a link for this browser instead. The link works once,
          within a minute, and the sign-in lasts for 7&nbsp;days.
        </p>
      </div>
      <Or />
      <TokenForm />
    </Frame>
  );
}

export function WelcomeScreen({ link }: { link: string }) {
  return (
    <Frame title="Choose your password">
      <WelcomeForm link={link} />
    </Frame>
  );
}

function Or() {
  return (
    <div className="flex items-center gap-3 text-xs text-muted-foreground">
      <span className="h-px flex-1 bg-border" />
      or
      <span className="h-px flex-1 bg-border" />
    </div>
  );
}

function Frame({ title, children }: { title: string; children: ReactNode }) {
  return (
    <main className="mx-auto flex min-h-dvh w-full max-w-md flex-col justify-center gap-6 px-4 py-10">
      <div className="flex justify-center">
        <Logo />
      </div>
      <Card className="grid gap-5 p-6">
        <h1 className="text-lg font-semibold tracking-tight">{title}</h1>
        {children}
      </Card>
      <p className="text-center text-[13px] wrap-anywhere text-muted-foreground">This is the node at {location.host}</p>
    </main>
  );
}

function TokenForm() {
  const [token, setToken] = useState("");
  const signIn = useAction(signInWithToken);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    void signIn.run(token);
  };
  return (
    <form onSubmit={submit} className="grid gap-3">
      <Field label="API token" hint="The token is not saved. Reloading or closing this tab signs you out.">
        <Input type="password" placeholder="fct_…" value={token} onChange={(event) => setToken(event.target.value)} />
      </Field>
      <ProblemAlert error={signIn.error} />
      <Button type="submit" variant="outline" busy={signIn.busy} disabled={!token.trim()}>
        Sign in with token
      </Button>
    </form>
  );
}
