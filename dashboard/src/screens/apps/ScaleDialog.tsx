import { Minus, Plus } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { ActionDialog } from "@/components/actions";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Field, Input } from "@/components/ui/input";
import { command } from "@/lib/command";
import { plural } from "@/lib/format";
import type { App } from "@sdk/schema";

const REPLICAS_MAX = 1000;

export function ScaleDialog({ app, onClose }: { app: App; onClose: () => void }) {
  const { name } = app;
  const before = app.replicas_at_start ?? app.replicas;
  const [typed, setTyped] = useState(String(before));
  const replicas = Number(typed);
  const hasVolumes = !!app.volumes?.some((volume) => volume.path !== null);
  const most = hasVolumes ? 1 : REPLICAS_MAX;
  const isValid = /^\d+$/.test(typed.trim()) && replicas <= most;
  const step = (by: number) => setTyped(String(Math.max(0, Math.min(most, isValid ? replicas + by : before))));
  return (
    <ActionDialog
      title={`Scale ${name}`}
      description={`It is set to ${plural(before, "replica")}.`}
      command={command("apps", "scale", name, "--replicas", isValid ? replicas : "N")}
      submitLabel="Scale"
      canSubmit={isValid && replicas !== before}
      perform={async () => {
        await call(api.POST("/v1/apps/{name}/scale", { params: { path: { name } }, body: { replicas } }));
        return `${name} ${app.stopped ? "is stopped, and will start with" : "is scaling to"} ${plural(replicas, "replica")}`;
      }}
      onClose={onClose}
    >
      <div className="flex items-start gap-2">
        <Field
          label="Replicas"
          error={
            !isValid &&
            (hasVolumes ? "Enter 0 or 1, because a volume has one writer." : `Enter a whole number from 0 to ${most}.`)
          }
          className="flex-1"
        >
          <Input inputMode="numeric" value={typed} onChange={(event) => setTyped(event.target.value)} />
        </Field>
        <Button variant="outline" aria-label="One fewer" onClick={() => step(-1)} className="mt-6.5 w-9 px-0">
          <Minus />
        </Button>
        <Button variant="outline" aria-label="One more" onClick={() => step(1)} className="mt-6.5 w-9 px-0">
          <Plus />
        </Button>
      </div>
      {isValid && replicas === 0 && app.replicas > 0 && (
        <Alert tone="warning">With no replicas, {name} stops until you scale it up again.</Alert>
      )}
    </ActionDialog>
  );
}
