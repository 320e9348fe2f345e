import { ChevronDown } from "lucide-react";
import { Link } from "wouter";

import { Command } from "@/components/Command";
import { Loading } from "@/components/states";
import { Badge } from "@/components/ui/badge";
import { command } from "@/lib/command";
import { plural } from "@/lib/format";
import { StateBadges } from "@/screens/nodes/badges";
import { compareNames, formatRoundTrip, isResponding, listNames, roleName, TRANSPORTS } from "@/screens/nodes/describe";
import { UnusedTransports } from "@/screens/nodes/UnusedTransports";
import type { Links, Node } from "@sdk/schema";

interface LinkPanelProps {
  node: Node;
  nodes: Node[];
  links: Links | undefined;
  failed: boolean;
  isWholeMesh: boolean;
}

/** The selected node of the map and its links, as text. */
export function LinkPanel({ node, nodes, links, failed, isWholeMesh }: LinkPanelProps) {
  return (
    <div data-selected={node.name} className="flex min-w-0 flex-col gap-3 p-4 pt-3 max-md:border-t md:border-l">
      <div>
        <div className="flex flex-wrap items-center gap-x-2 gap-y-1">
          <Link href={`/nodes/${node.name}`} className="link mr-auto font-semibold wrap-anywhere">
            {node.name}
          </Link>
          <StateBadges node={node} />
        </div>
        <p className="mt-0.5 text-[13px] wrap-anywhere text-muted-foreground">
          {[roleName(node), node.zone, node.url ?? node.addresses.mesh].filter(Boolean).join(" · ")}
        </p>
      </div>
      {links ? <Peers name={node.name} nodes={nodes} links={links} /> : !failed && <Loading rows={2} />}
      <Command className="mt-auto" text={command("nodes", "links", !isWholeMesh && node.name)} />
    </div>
  );
}

function Peers({ name, nodes, links }: { name: string; nodes: Node[]; links: Links }) {
  const peers = links.links
    .filter((link) => link.node === name || link.peer === name)
    .map((link) => ({ ...link, peer: link.node === name ? link.peer : link.node }))
    .sort((a, b) => Number(b.relayed) - Number(a.relayed) || compareNames(a.peer, b.peer));
  const others = nodes.length - 1;
  const known = new Set([name, ...peers.map(({ peer }) => peer)]);
  const hasUnlinked = nodes.some((node) => node.trusted && isResponding(node) && !known.has(node.name));
  if (others === 0) return <p className="text-muted-foreground">Links appear here when a second node joins.</p>;
  return (
    <>
      <h3 className="border-t pt-3 text-xs font-medium text-muted-foreground">
        Linked to {peers.length} of {plural(others, "other node")}
      </h3>
      {peers.length > 0 && (
        <ul aria-label={`Links of ${name}`} tabIndex={0} className="-mt-1 max-h-72 overflow-y-auto text-[13px]">
          {peers.map((link) => (
            <Peer key={link.peer} name={name} link={link} />
          ))}
        </ul>
      )}
      <div className="space-y-1 text-xs wrap-anywhere text-muted-foreground empty:hidden">
        {links.silent.length > 0 && <p className="text-warning">No response from {listNames(links.silent)}.</p>}
        {links.not_asked.length > 0 && <p>Only {plural(links.reported.length, "node")} were asked for links.</p>}
        {hasUnlinked && links.reported.includes(name) && (
          <p>Nodes connect on demand, so a missing link is not a fault.</p>
        )}
      </div>
    </>
  );
}

function Peer({ name, link }: { name: string; link: Links["links"][number] }) {
  const own = link.unused.filter((reason) => reason.node === name);
  const reasons = own.length > 0 ? own : link.unused;
  const row = (
    <>
      <span className="min-w-0 flex-1 truncate font-medium">{link.peer}</span>
      {link.relayed ? (
        <Badge tone="warning">relayed</Badge>
      ) : (
        <span className="text-muted-foreground">{TRANSPORTS[link.transport]}</span>
      )}
      <span className="w-14 text-right tabular-nums">{link.rtt_ms === null ? "–" : formatRoundTrip(link.rtt_ms)}</span>
    </>
  );
  if (reasons.length === 0 && !link.via) return <li className="flex h-7 items-center gap-2 pr-5.5">{row}</li>;
  return (
    <li>
      <details className="group">
        <summary className="flex h-7 cursor-pointer list-none items-center gap-2 rounded-xs -outline-offset-2">
          {row}
          <ChevronDown className="size-3.5 shrink-0 text-muted-foreground group-open:rotate-180" aria-hidden />
        </summary>
        <div className="grid grid-cols-1 gap-1.5 pb-2 text-xs wrap-anywhere text-muted-foreground">
          {link.via && <p>The link passes through {link.via}, which cannot read it.</p>}
          <UnusedTransports reasons={reasons} />
        </div>
      </details>
    </li>
  );
}
