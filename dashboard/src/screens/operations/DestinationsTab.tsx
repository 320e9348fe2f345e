import { BellRing, Plus, Trash2 } from "lucide-react";
import { useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Empty, Loadable } from "@/components/states";
import { Badge, type Tone } from "@/components/ui/badge";
import { Card, CardHeader } from "@/components/ui/card";
import { command } from "@/lib/command";
import { formatNumber } from "@/lib/format";
import { listNames } from "@/screens/nodes/describe";
import { AddDestinationDialog } from "@/screens/operations/AddDestinationDialog";
import { RemoveDestinationDialog, TestDestinationDialog } from "@/screens/operations/DestinationDialogs";
import { kindOf } from "@/screens/operations/destinations";
import type { Destination } from "@sdk/schema";

const REFRESH_MS = 5000;

export function DestinationsTab() {
  const state = useQuery("telemetry", (signal) => call(api.GET("/v1/telemetry", { signal })), {
    refreshMs: REFRESH_MS,
  });
  const [isAdding, setAdding] = useState(false);
  const { destinations = [], silent = [] } = state.data ?? {};
  return (
    <Card>
      <CardHeader
        title="Destinations"
        description={
          silent.length > 0
            ? `No response from ${listNames(silent, 3)}, so counts may be low.`
            : "The services that get this mesh's alerts, metrics, logs and traces."
        }
      >
        <ActionButton scope="admin" size="sm" onClick={() => setAdding(true)}>
          <Plus /> Add destination
        </ActionButton>
      </CardHeader>
      <Loadable state={state}>
        {() =>
          destinations.length === 0 ? (
            <Empty
              icon={BellRing}
              title="No destinations yet"
              description="Until you add one, nobody is notified of an alert, and no telemetry leaves the mesh."
            >
              <Command text={command("telemetry", "add", "slack")} />
            </Empty>
          ) : (
            <>
              <ul aria-label="Destinations">
                {destinations.map((destination) => (
                  <DestinationRow key={destination.name} destination={destination} onChanged={state.reload} />
                ))}
              </ul>
              <Command text={command("telemetry", "list")} className="m-2" />
            </>
          )
        }
      </Loadable>
      {isAdding && (
        <AddDestinationDialog
          names={destinations.map(({ name }) => name)}
          onAdded={state.reload}
          onClose={() => setAdding(false)}
        />
      )}
    </Card>
  );
}

function DestinationRow(props: { destination: Destination; onChanged: () => void }) {
  const { name, kind, origin, signals, sent, queued, dropped, failing, last_error } = props.destination;
  const [dialog, setDialog] = useState<"test" | "remove">();
  const close = () => setDialog(undefined);
  const [label, tone]: [string, Tone] = failing
    ? ["failing", "danger"]
    : sent > 0
      ? ["sending", "success"]
      : ["nothing sent yet", "neutral"];
  return (
    <li className="flex flex-wrap items-center gap-x-4 gap-y-2 border-t px-4 py-2.5">
      <div className="min-w-0 flex-1 basis-72 text-[13px] wrap-anywhere">
        <p className="flex flex-wrap items-center gap-x-2 text-sm font-medium">
          {name}
          <Badge tone={tone} dot>
            {label}
          </Badge>
        </p>
        <p className="mt-0.5 text-muted-foreground">
          {kindOf(kind)?.label ?? kind} · {signals.join(", ")} to {origin}
        </p>
        {failing && <p className="text-danger">{last_error}</p>}
      </div>
      <span className="text-[13px] text-muted-foreground tabular-nums max-sm:flex-1">
        {formatNumber(sent)} sent · {formatNumber(queued)} queued · {formatNumber(dropped)} dropped
      </span>
      <div className="flex gap-1">
        <ActionButton
          scope="admin"
          needsQuorum={false}
          variant="outline"
          size="sm"
          aria-label={`Test ${name}`}
          onClick={() => setDialog("test")}
        >
          Test
        </ActionButton>
        <ActionButton
          scope="admin"
          variant="ghost"
          size="icon"
          aria-label={`Remove ${name}`}
          onClick={() => setDialog("remove")}
        >
          <Trash2 />
        </ActionButton>
      </div>
      {dialog === "test" && <TestDestinationDialog {...props} onClose={close} />}
      {dialog === "remove" && <RemoveDestinationDialog {...props} onClose={close} />}
    </li>
  );
}
