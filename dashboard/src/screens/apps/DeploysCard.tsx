import { useState } from "react";

import { api, call } from "@/api/client";
import { ActionButton, ActionDialog } from "@/components/actions";
import { Card, CardHeader } from "@/components/ui/card";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";

/** List the deploys that run on the connected node, whichever client started them; nothing if there are none. */
export function DeploysCard() {
  const deploys = useLive("jobs").data?.jobs.filter((job) => job.name.startsWith("deploy.")) ?? [];
  const [cancelling, setCancelling] = useState<{ id: string; kind: string; text: string }>();
  return (
    <>
      {deploys.length > 0 && (
        <Card>
          <CardHeader title="Deploys in progress" description="They run on this node, and continue if you leave." />
          <ul aria-label="Deploys in progress" className="divide-y border-t">
            {deploys.map(({ id, name, text }, index) => (
              <li key={id ?? index} className="flex min-h-12 items-center justify-between gap-4 px-4 py-2">
                <span className="line-clamp-2 text-sm wrap-anywhere">{text}</span>
                {id && (
                  <ActionButton
                    scope="deploy"
                    needsQuorum={false}
                    variant="outline"
                    size="sm"
                    onClick={() => setCancelling({ id, kind: name === "deploy.install" ? "install" : "deploy", text })}
                  >
                    Cancel deploy
                  </ActionButton>
                )}
              </li>
            ))}
          </ul>
        </Card>
      )}
      {cancelling && <CancelDialog {...cancelling} onClose={() => setCancelling(undefined)} />}
    </>
  );
}

interface CancelDialogProps {
  id: string;
  /** Such as "deploy" or "install". */
  kind: string;
  text?: string;
  onClose: () => void;
}

export function CancelDialog({ id, kind, text, onClose }: CancelDialogProps) {
  return (
    <ActionDialog
      title={`Cancel this ${kind}?`}
      description={
        kind === "install"
          ? "Everything that it has created is removed."
          : "A release that it has already created continues to roll out."
      }
      command={command("jobs", "--cancel", id)}
      submitLabel={`Cancel ${kind}`}
      destructive
      perform={async () => {
        await call(api.DELETE("/v1/jobs/{id}", { params: { path: { id } } }));
        return `The ${kind} was cancelled`;
      }}
      onClose={onClose}
    >
      {text && <p className="text-sm wrap-anywhere">{text}</p>}
    </ActionDialog>
  );
}
