import { CircleCheck, LoaderCircle } from "lucide-react";
import { type ReactNode, useEffect, useState } from "react";
import { Link } from "wouter";

import { CopyBox } from "@/components/Command";
import { ProblemAlert } from "@/components/states";
import { Sentence, Time } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { DialogFooter } from "@/components/ui/dialog";
import { Field, Input } from "@/components/ui/input";
import { useNow } from "@/lib/clock";
import { useEvents } from "@/live/events";
import { useLive } from "@/live/topics";
import { arrivals, INSTALL_LINE, isLoopback, joinLine, localName, nameProblem } from "@/screens/nodes/add/joining";
import { StateBadges } from "@/screens/nodes/badges";
import type { Invite, Node } from "@sdk/schema";

export function JoinSteps({ invite, uses, onClose }: { invite: Invite; uses: number; onClose: () => void }) {
  const nodes = useLive("nodes").data?.nodes ?? [];
  const { names, error } = useArrivals(invite.id);
  const isExpired = useNow() > Date.parse(invite.expires_at);
  const isUsedUp = names.length >= uses;
  const isLocal = !invite.gateways?.length && isLoopback(nodes.find((node) => node.self)?.addresses.mesh ?? "");
  return (
    <>
      {!isUsedUp && (
        <>
          {invite.notices.map((notice) => (
            <Alert key={notice} tone="warning">
              <Sentence text={notice} />
            </Alert>
          ))}
          <ol className="grid grid-cols-1 gap-4">
            <Step number={1} title={isLocal ? "Install freecloud (done on this machine)" : "Install freecloud"}>
              <p className="text-[13px] text-muted-foreground">
                Run this in a clone of the repository. It needs Linux and Python 3.14.
              </p>
              <CopyBox text={INSTALL_LINE} name="install command" prompt="$" />
            </Step>
            <Step number={2} title={isLocal ? "Start another node on this machine" : "Join the mesh"}>
              <JoinCommand invite={invite} nodes={nodes} arrived={names.length} isLocal={isLocal} />
            </Step>
          </ol>
        </>
      )}
      <ProblemAlert error={error} />
      <div role="status" className="divide-y rounded-lg border">
        {names.map((name) => (
          <Arrival key={name} name={name} node={nodes.find((node) => node.name === name)} />
        ))}
        {!isUsedUp && (
          <p className="flex items-center gap-2 px-3 py-2.5 text-muted-foreground">
            {!isExpired && <LoaderCircle className="size-4 shrink-0 animate-spin" aria-hidden />}
            <span>
              {isExpired ? "The invite expired " : `Waiting for ${awaited(names.length, uses)}. The invite expires `}
              <Time at={invite.expires_at} />.
            </span>
          </p>
        )}
      </div>
      <DialogFooter>
        <Button variant={isUsedUp ? "default" : "outline"} onClick={onClose}>
          Done
        </Button>
      </DialogFooter>
    </>
  );
}

function awaited(arrived: number, uses: number): string {
  return uses === 1 ? "the node to join" : `node ${arrived + 1} of ${uses}`;
}

/** Collect the nodes that join. They are remembered, because a failover replaces the list of events. */
function useArrivals(inviteId: string) {
  const { events, error } = useEvents();
  const [names, setNames] = useState<string[]>([]);
  useEffect(() => {
    const found = arrivals(events ?? [], inviteId);
    setNames((old) => (found.every((name) => old.includes(name)) ? old : [...new Set([...old, ...found])]));
  }, [events, inviteId]);
  return { names, error };
}

function Step({ number, title, children }: { number: number; title: string; children: ReactNode }) {
  return (
    <li className="grid grid-cols-1 gap-2">
      <h3 className="flex items-center gap-2 font-medium">
        <span className="grid size-5 shrink-0 place-items-center rounded-full bg-accent-soft text-xs text-accent">
          {number}
        </span>
        {title}
      </h3>
      {children}
    </li>
  );
}

interface JoinCommandProps {
  invite: Invite;
  nodes: Node[];
  arrived: number;
  isLocal: boolean;
}

function JoinCommand({ invite, nodes, arrived, isLocal }: JoinCommandProps) {
  const [name, setName] = useState("");
  const [zone, setZone] = useState("");
  const [address, setAddress] = useState("");
  useEffect(() => {
    // The next machine has another name and address.
    setName("");
    setAddress("");
  }, [arrived]);
  const problem = nameProblem(name, nodes);
  const fallback = isLocal ? localName(invite.id, arrived) : "";
  const hasGateway = invite.gateways?.length > 0;
  const line = joinLine(invite.token, {
    name: (!problem && name) || fallback,
    zone: zone.trim(),
    address,
    isLocal,
    hasGateway,
  });
  return (
    <>
      <div className="grid grid-cols-2 gap-3">
        {!isLocal && (
          <Field
            label="Address of the new machine"
            hint={
              hasGateway
                ? "Leave it empty to connect through a gateway, which needs only outbound HTTPS."
                : "The other nodes must reach it there, on TCP and UDP. The default port is 6700."
            }
            className="col-span-2"
          >
            <Input
              autoFocus
              placeholder={hasGateway ? "Optional" : "192.168.1.12"}
              value={address}
              onChange={(event) => setAddress(event.target.value.trim())}
            />
          </Field>
        )}
        <Field label="Name" error={problem}>
          <Input
            autoFocus={isLocal}
            placeholder={fallback || "Its host name"}
            value={name}
            onChange={(event) => setName(event.target.value.trim())}
          />
        </Field>
        <Field label="Zone">
          <Input placeholder="Optional" maxLength={63} value={zone} onChange={(event) => setZone(event.target.value)} />
        </Field>
      </div>
      <CopyBox text={line} name="join command" prompt="$" className="[&_code]:break-all" />
    </>
  );
}

function Arrival({ name, node }: { name: string; node: Node | undefined }) {
  return (
    <div className="flex items-center gap-2 px-3 py-2.5">
      <CircleCheck className="size-4 shrink-0 text-success" aria-hidden />
      <p className="min-w-0 flex-1 wrap-anywhere">
        <Link href={`/nodes/${name}`} className="link font-medium underline">
          {name}
        </Link>{" "}
        joined the mesh
      </p>
      {node && <StateBadges node={node} />}
    </div>
  );
}
