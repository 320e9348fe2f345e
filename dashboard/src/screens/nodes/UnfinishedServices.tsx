import { useState } from "react";

import { ActionButton } from "@/components/actions";
import { Card, CardHeader } from "@/components/ui/card";
import { RemoveServiceDialog } from "@/screens/nodes/actions/hostedDialogs";
import { AddHostedDialog } from "@/screens/nodes/add/HostedForm";
import { useProviders, useServices } from "@/screens/providers/data";
import type { NodeService, TaskRequest } from "@sdk/schema";

const STATES = {
  creating: "Its creation has not finished",
  deploying: "Its node has not connected yet",
  orphaned: "Its node is not in the mesh",
};

/** List the services at providers that have no working node, because they may still cost money. */
export function UnfinishedServices() {
  const services = useServices().data?.services ?? [];
  const providers = useProviders().data;
  const [dialog, setDialog] = useState<{ finish?: TaskRequest; remove?: NodeService }>({});
  const close = () => setDialog({});
  const rows = services.map((service) => {
    const { name, provider, state } = service;
    if (state === "connected") return null;
    const finish = () => setDialog({ finish: { action: "add-node", provider, name } });
    return (
      <li key={service.service_name} className="flex flex-wrap items-center gap-2 border-t px-4 py-2.5">
        <div className="min-w-0 flex-1 basis-48 wrap-anywhere">
          <p className="font-medium">{name}</p>
          <p className="text-[13px] text-muted-foreground">
            {service.service_name} at {providers?.find((each) => each.name === provider)?.title ?? provider} ·{" "}
            {STATES[state]}
          </p>
        </div>
        <div className="flex gap-2">
          <ActionButton scope="admin" variant="outline" size="sm" aria-label={`Finish adding ${name}`} onClick={finish}>
            Finish adding
          </ActionButton>
          <ActionButton
            scope="admin"
            variant="outline"
            size="sm"
            aria-label={`Remove ${name}`}
            onClick={() => setDialog({ remove: service })}
          >
            Remove
          </ActionButton>
        </div>
      </li>
    );
  });
  return (
    <>
      {rows.some(Boolean) && (
        <Card>
          <CardHeader title="Unfinished hosted nodes" description="A service may cost money until it is removed." />
          <ul aria-label="Unfinished hosted nodes">{rows}</ul>
        </Card>
      )}
      {dialog.finish && <AddHostedDialog request={dialog.finish} onClose={close} />}
      {dialog.remove && <RemoveServiceDialog service={dialog.remove} onClose={close} />}
    </>
  );
}
