import { useEffect, useRef, useState } from "react";

import { api, lines } from "@/api/client";
import { localError } from "@/api/errors";
import { useAction } from "@/api/hooks";
import { Command } from "@/components/Command";
import { ProblemAlert } from "@/components/states";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { command } from "@/lib/command";
import { HealthBadge } from "@/screens/apps/parts";
import type { App, RestartLine } from "@sdk/schema";

const TONES = { restarted: "success", stalled: "danger" } as const;

/** Confirm a restart and show its progress. Closing the dialog does not stop the restart. */
export function RestartDialog({ app, onClose }: { app: App; onClose: () => void }) {
  const { name } = app;
  const [progress, setProgress] = useState<RestartLine>();
  const following = useRef<AbortController>(undefined);
  const closeButton = useRef<HTMLButtonElement>(null);
  useEffect(() => () => following.current?.abort(), []);

  const restart = useAction(async () => {
    const { signal } = (following.current = new AbortController());
    const response = api.POST("/v1/apps/{name}/restart", { params: { path: { name } }, parseAs: "stream", signal });
    for await (const line of lines<RestartLine>(response)) {
      setProgress(line);
      closeButton.current?.focus();
      if (line.outcome) return;
    }
    throw localError("interrupted", "the node stopped reporting", { detail: "the restart may continue" });
  });
  // Until the node has answered, closing could cancel the request or hide its failure.
  const isStarting = restart.busy && !progress;

  return (
    <Dialog
      title={`Restart ${name}`}
      description={
        app.volumes?.some((volume) => volume.path !== null)
          ? `The replica stops before a new one of release ${app.release} starts with the volumes and the current secrets.`
          : `The replicas are replaced one by one with new ones of release ${app.release}, which get the current secrets.`
      }
      onClose={() => isStarting || onClose()}
    >
      {progress && !restart.error && (
        <Alert tone={progress.outcome ? TONES[progress.outcome] : "accent"} title={progress.text}>
          {!progress.outcome && "The restart continues if you close this dialog."}
        </Alert>
      )}
      <ProblemAlert error={restart.error} />
      {app.placed.length > 0 && (
        <ul aria-label="Replicas" tabIndex={0} className="max-h-56 divide-y overflow-y-auto rounded-lg border">
          {app.placed.map((replica) => (
            <li key={replica.id} className="flex items-center justify-between gap-3 px-3 py-2">
              <span className="min-w-0 wrap-anywhere">
                {replica.id} <span className="text-muted-foreground">on {replica.node}</span>
              </span>
              <HealthBadge replica={replica} />
            </li>
          ))}
        </ul>
      )}
      <Command text={command("apps", "restart", name)} />
      <DialogFooter>
        <Button ref={closeButton} variant="outline" aria-disabled={isStarting} onClick={() => isStarting || onClose()}>
          {!progress ? "Cancel" : progress.outcome ? "Done" : "Hide"}
        </Button>
        {!progress && (
          <Button busy={restart.busy} onClick={() => void restart.run()}>
            Restart
          </Button>
        )}
      </DialogFooter>
    </Dialog>
  );
}
