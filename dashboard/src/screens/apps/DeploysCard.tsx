import { useState } from "react";

import { api, call } from "@/api/client";
import { ActionButton, ActionDialog } from "@/components/actions";
import { Card, CardHeader } from "@/components/ui/card";
import { command } from "@/lib/command";
import { useLive } from "@/live/topics";

/** List the deploys that run on the connected node, whichever client started them; nothing if there are none. */
export function DeploysCard() {
  const deploys = useLive("jobs").data?.jobs.filter((job) => job.name.startsWith("deploy.")) ?? [];
  const [cancelling, setCancelling] = useState<{ id: string; text: string }>();
  return (
    <>
      {deploys.length > 0 && (
        <Card>
          <CardHeader title="Deploys in progress" description="They run on this node, and continue if you leave." />
          <ul aria-label="Deploys in progress" className="divide-y border-t">
            {deploys.map(({ id, text }, index) => (
              <li key={id ?? index} className="flex min-h-12 items-center justify-between gap-4 px-4 py-2">
                <span className="line-clamp-2 text-sm wrap-anywhere">{text}</span>
                {id && (
                  <ActionButton
                    scope="deploy"
                    needsQuorum={false}
                    variant="outline"
                    size="sm"
                    onClick={() => setCancelling({ id, text })}
                  >
                    Cancel deploy
                  </ActionButton>
                )}
              </li>
            ))}
          </ul>
        </Card>
      )}
      {cancelling && (
        <ActionDialog
          title="Cancel this deploy?"
          description="A release that it has already created continues to roll out."
          command={command("jobs", "--cancel", cancelling.id)}
          submitLabel="Cancel deploy"
          destructive
          perform={async () => {
            await call(api.DELETE("/v1/jobs/{id}", { params: { path: { id: cancelling.id } } }));
            return "The deploy was cancelled";
          }}
          onClose={() => setCancelling(undefined)}
        >
          <p className="text-sm wrap-anywhere">{cancelling.text}</p>
        </ActionDialog>
      )}
    </>
  );
}
