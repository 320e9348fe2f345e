import { useState } from "react";

import { api, call, lines } from "@/api/client";
import { localError } from "@/api/errors";
import { useAction, useQuery } from "@/api/hooks";
import { ActionButton, ActionDialog } from "@/components/actions";
import { announce } from "@/components/notices";
import { ProblemAlert } from "@/components/states";
import { Card, CardHeader } from "@/components/ui/card";
import { command } from "@/lib/command";
import { RemoveSecretDialog, SetSecretDialog } from "@/screens/credentials/SecretDialogs";
import type { AppHistory, DeployLine, UnconfirmedSecret } from "@sdk/schema";

/** The secrets that keep a clone stopped, each with the three ways to confirm it. */
export function UnconfirmedSecrets({ history, onChanged }: { history: AppHistory; onChanged: () => void }) {
  const { name, apps, unconfirmed } = history;
  const [question, ask] = useState<{ about: "change" | "remove"; secret: UnconfirmedSecret }>();
  const close = () => {
    ask(undefined);
    onChanged();
  };
  const keep = useAction(async (secret: string) => {
    await call(
      api.POST("/v1/apps/{name}/confirmed-secrets", { params: { path: { name } }, body: { secrets: [secret] } }),
    );
    onChanged();
  });
  const button = { variant: "outline", size: "sm" } as const;
  return (
    <Card className="border-warning/50">
      <CardHeader
        title={`${name} is a clone, and stays stopped until you confirm its secrets`}
        description={
          "They have the original's values, so they may reach its databases and services. Keep, change or remove " +
          `each, and then press Start${apps.length > 1 ? " on the screen of each app" : ""}.`
        }
      />
      <ProblemAlert error={keep.error} className="mx-4 mb-3" />
      <ul aria-label="Unconfirmed secrets">
        {unconfirmed.map((secret) => {
          const subject = apps.length > 1 ? `${secret.name} of ${secret.app}` : secret.name;
          const isRepeated = unconfirmed.some((each) => each.name === secret.name && each !== secret);
          return (
            <li key={`${secret.app}/${secret.name}`} className="flex flex-wrap items-center gap-2 border-t px-4 py-2">
              <div className="min-w-0 flex-1 basis-48 wrap-anywhere">
                <p className="font-mono text-[13px] font-medium">{subject}</p>
                {secret.shared && (
                  <p className="text-[13px] text-muted-foreground">
                    The original shares this secret. For another value, remove it, and add it under Variables.
                  </p>
                )}
              </div>
              <div className="flex flex-wrap gap-2">
                <ActionButton
                  scope="admin"
                  {...button}
                  aria-label={isRepeated ? `Keep for all apps: ${subject}` : `Keep ${subject}`}
                  onClick={() => void keep.run(secret.name)}
                >
                  {isRepeated ? "Keep for all apps" : "Keep"}
                </ActionButton>
                {!secret.shared && (
                  <ActionButton
                    scope="deploy"
                    {...button}
                    aria-label={`Change ${subject}`}
                    onClick={() => ask({ about: "change", secret })}
                  >
                    Change
                  </ActionButton>
                )}
                <ActionButton
                  scope="deploy"
                  {...button}
                  aria-label={`Remove ${subject}`}
                  onClick={() => ask({ about: "remove", secret })}
                >
                  Remove
                </ActionButton>
              </div>
            </li>
          );
        })}
      </ul>
      {question && <SecretDialog {...question} onClose={close} />}
    </Card>
  );
}

interface DialogProps {
  secret: UnconfirmedSecret;
  onClose: () => void;
}

function SecretDialog({ about, secret, onClose }: DialogProps & { about: "change" | "remove" }) {
  if (secret.shared) return <WithdrawDialog secret={secret} onClose={onClose} />;
  const Dialog = about === "change" ? SetSecretDialog : RemoveSecretDialog;
  const row = { name: secret.name, owner: secret.app, apps: [secret.app] };
  return <Dialog row={row} onChanged={({ warnings }) => announce(warnings)} onClose={onClose} />;
}

/** Take a secret of the mesh out of an app's settings. The secret itself stays, because the original needs it. */
function WithdrawDialog({ secret: { app, name }, onClose }: DialogProps) {
  const params = { path: { name: app } };
  const current = useQuery(app, (signal) => call(api.GET("/v1/apps/{name}", { params, signal })));
  const names = current.data?.settings.find(({ key }) => key === "secrets")?.value?.split(", ");
  const rest = names?.filter((each) => each !== name).join(",");
  const perform = async () => {
    // The OpenAPI document does not give the type of these values.
    const body = { set: { secrets: rest } as unknown as Record<string, never>, base: current.data?.release };
    const last = (
      await Array.fromAsync(
        lines<DeployLine>(api.POST("/v1/apps/{name}/settings", { params, body, parseAs: "stream" })),
      )
    ).at(-1);
    if (last?.outcome !== "stopped") throw localError("failed", last?.text ?? "the node stopped reporting");
  };
  return (
    <ActionDialog
      title={`Remove ${name} from ${app}?`}
      description="The mesh keeps this secret, and the original still gets it."
      command={rest === undefined ? undefined : command("apps", "set", app, `secrets=${rest}`)}
      submitLabel="Remove secret"
      destructive
      canSubmit={rest !== undefined}
      perform={perform}
      onClose={onClose}
    >
      <ProblemAlert error={current.error} onRetry={current.reload} />
    </ActionDialog>
  );
}
