import { useState } from "react";
import { useLocation } from "wouter";

import { api, call } from "@/api/client";
import { ApiError } from "@/api/errors";
import { useQuery } from "@/api/hooks";
import { ActionDialog } from "@/components/actions";
import { announce, isShown, PreviewNotices } from "@/components/notices";
import { Alert } from "@/components/ui/alert";
import { Checkbox, Field, Input } from "@/components/ui/input";
import { command } from "@/lib/command";
import { plural } from "@/lib/format";
import { useLive } from "@/live/topics";
import { isResponding } from "@/screens/nodes/describe";
import type { Node } from "@sdk/schema";

interface DialogProps {
  node: Node;
  onClose: () => void;
}

export function DrainDialog({ node, on, onClose }: DialogProps & { on: boolean }) {
  const { name } = node;
  const [, navigate] = useLocation();
  const others = useLive("nodes").data?.nodes.filter((other) => other.id !== node.id);
  const isLast = others?.every((other) => other.state !== "alive" || !other.takes_apps);
  const params = { path: { name: node.id } };
  const preview = useQuery(
    on ? node.id : null,
    async (signal) => (await call(api.GET("/v1/nodes/{name}/drain", { params, signal }))).warnings,
  );
  const perform = async () => {
    announce((await call(api.POST("/v1/nodes/{name}/drain", { params, body: { on } }))).warnings, preview.data);
    if (on) navigate(`/nodes/${name}`); // its screen shows the progress
    return on ? `${name} is draining` : `${name} is back in service`;
  };
  return (
    <ActionDialog
      title={on ? `Drain ${name}?` : `Return ${name} to service?`}
      description={
        on
          ? "Its replicas and its copies of files move to other nodes. The node keeps running, and you can undo this."
          : "The node can receive replicas and copies of files again."
      }
      command={command("nodes", "drain", name, on ? "--wait" : "--off")}
      submitLabel={on ? "Drain" : "Return to service"}
      canSubmit={!on || isShown(preview)}
      perform={perform}
      onClose={onClose}
    >
      {on && <PreviewNotices title="Not everything can move" state={preview} />}
      {on && isLast && node.trusted && (
        <Alert tone="warning" title="No other node can take its replicas">
          Add a node first, or apps will have nowhere to move.
        </Alert>
      )}
    </ActionDialog>
  );
}

export function MainNodeDialog({ node, onClose }: DialogProps) {
  const current = useQuery(node.id, (signal) => call(api.GET("/v1/main-node", { signal }))).data;
  const [choice, setChoice] = useState<boolean>();
  const waits = choice ?? current?.wait_for_both ?? false;
  const perform = async () => {
    await call(api.POST("/v1/main-node", { body: { node: node.id, wait_for_both: waits } }));
    return waits ? "Writes wait for both nodes" : `${node.name} is becoming the main node`;
  };
  return (
    <ActionDialog
      title={`Make ${node.name} the main node?`}
      description={`The main node continues alone while the other is away.${current?.main ? ` It is ${current.main} now.` : ""}`}
      command={command("nodes", "main", node.name, waits ? "--wait-for-both" : "--continue-alone")}
      submitLabel="Save"
      canSubmit={!!current}
      perform={perform}
      onClose={onClose}
    >
      <Checkbox
        label="Refuse writes while either node is away, so that none has a single copy"
        checked={waits}
        onChange={(event) => setChoice(event.target.checked)}
      />
    </ActionDialog>
  );
}

export function ReachDialog({ node, onClose }: DialogProps) {
  const [text, setText] = useState("");
  const address = text.trim();
  const perform = async () => {
    const params = { path: { name: node.id } };
    const reached = await call(api.POST("/v1/nodes/{name}/reach", { params, body: { address } }));
    return reached.changed
      ? `${node.name} is reachable at ${reached.address}`
      : `${node.name} is already reachable; nothing was changed`;
  };
  return (
    <ActionDialog
      title={`Reach ${node.name} at a new address`}
      description="A node that moves normally announces its new address. Enter it here if all nodes moved at once. This needs no quorum."
      command={command("nodes", "reach", node.name, address || "HOST:PORT")}
      submitLabel="Connect"
      canSubmit={address !== ""}
      perform={perform}
      onClose={onClose}
    >
      <Field label="New address" hint={node.addresses.mesh && `Its last known address is ${node.addresses.mesh}.`}>
        <Input placeholder="192.168.1.12:6700" value={text} onChange={(event) => setText(event.target.value)} />
      </Field>
    </ActionDialog>
  );
}

/** What a forced removal risks, by the code of the refusal that it overrides. */
const FORCE_RISKS: Record<string, string | undefined> = {
  "member.quorum": "The mesh may lose its quorum and stop accepting changes.",
  "member.files": "Files that have no copy on another node are lost.",
  "member.shards": "Rows of sharded tables that have no copy on another holder are lost.",
};

/** Load what would end with a node. */
export function useRemovalNotices(id: string | null) {
  return useQuery(id, async (signal) => {
    const params = { path: { name: id ?? "" } };
    return (await call(api.GET("/v1/nodes/{name}/removal", { params, signal }))).notices;
  });
}

export function RemoveDialog({ node, onClose, onRemoved }: DialogProps & { onRemoved?: () => void }) {
  const { name } = node;
  const [typed, setTyped] = useState("");
  const [risk, setRisk] = useState<string>();
  const [force, setForce] = useState(false);
  const preview = useRemovalNotices(node.id);
  const perform = async () => {
    try {
      const params = { path: { name: node.id }, query: { force: force ? node.id : undefined } };
      announce((await call(api.DELETE("/v1/nodes/{name}", { params }))).notices, preview.data);
    } catch (error) {
      if (error instanceof ApiError) setRisk(FORCE_RISKS[error.problem.code] ?? risk);
      throw error;
    }
    onRemoved?.();
    return `${name} was removed`;
  };
  return (
    <ActionDialog
      title={`Remove ${name}?`}
      description="This cannot be undone. The mesh rejects the node's key from now on, so its machine can return only as a new node."
      command={command("nodes", "remove", name, force && "--force", force && node.id)}
      submitLabel={force ? "Remove anyway" : "Remove"}
      destructive
      canSubmit={typed.trim() === name && isShown(preview)}
      perform={perform}
      onClose={onClose}
    >
      {isResponding(node) && node.trusted && !node.draining && (
        <Alert tone="warning" title={`${name} is still in service`}>
          Drain it first, so that {node.replicas > 0 && `its ${plural(node.replicas, "replica")} and `}its copies of
          files move before it goes.
        </Alert>
      )}
      <PreviewNotices title="If you remove it" state={preview} />
      <Field label={`Type ${name} to confirm`}>
        <Input value={typed} onChange={(event) => setTyped(event.target.value)} />
      </Field>
      {risk && (
        <Checkbox
          label="Force the removal"
          hint={`${risk} Forcing skips the checks of the quorum, the files and the shards.`}
          checked={force}
          onChange={(event) => setForce(event.target.checked)}
        />
      )}
    </ActionDialog>
  );
}
