import { CircleOff, Crown, LockKeyhole, type LucideIcon, Moon, Server, TriangleAlert, X } from "lucide-react";
import { type KeyboardEvent, memo, useId } from "react";

import type { Tone } from "@/components/ui/badge";
import { cn } from "@/lib/cn";
import { formatRoundTrip, isResponding, roleName, stateName, stateTone } from "@/screens/nodes/describe";
import { type Layout, shorten, type Spot, spotAfterKey, type ZoneShape } from "@/screens/nodes/map/layout";
import { navigate } from "@/shell/route";
import type { Link, Node } from "@sdk/schema";

const TONES: Record<Tone, string> = {
  success: "fill-success-soft text-success",
  accent: "fill-accent-soft text-accent",
  warning: "fill-warning-soft text-warning",
  danger: "fill-danger-soft text-danger",
  neutral: "fill-muted text-muted-foreground",
};
const ZONE_HUES = [255, 195, 320, 75, 290, 225, 350, 120];

export const LINE_STYLES: Record<Link["transport"], { color: string; dashes?: string }> = {
  tcp: { color: "stroke-accent" },
  websocket: { color: "stroke-accent", dashes: "10 2 2 2" },
  webrtc: { color: "stroke-success", dashes: "2 2" },
  relay: { color: "stroke-warning", dashes: "5 4" },
};

/** With more nodes than this, round trips are left to the panel. */
const LABELLED_LINKS_MAX = 6;

export function zoneColor(index: number): string {
  return `oklch(0.65 0.16 ${ZONE_HUES[index % ZONE_HUES.length]})`;
}

interface DrawingProps {
  layout: Layout;
  width: number;
  nodes: Node[];
  links: Link[] | undefined;
  selected: string;
  onSelect: (name: string) => void;
}

export function Drawing({ layout, width, nodes, links = [], selected, onSelect }: DrawingProps) {
  const id = useId();
  const byName = new Map(nodes.map((node) => [node.name, node]));
  const touches = (link: Link) => link.node === selected || link.peer === selected;
  const linked = new Set([selected, ...links.filter(touches).flatMap((link) => [link.node, link.peer])]);
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.altKey || event.ctrlKey || event.metaKey) return;
    if (event.key === "Enter") return navigate(`/nodes/${selected}`);
    const next = spotAfterKey(layout, selected, event.key);
    if (!next) return;
    event.preventDefault();
    onSelect(next.name);
  };
  return (
    <svg
      role="listbox"
      aria-label="Nodes on the map. Press Enter for the details of the selected node."
      aria-activedescendant={`${id}-${selected}`}
      tabIndex={0}
      viewBox={`0 0 ${width} ${layout.height}`}
      className="block w-full overflow-visible rounded-lg text-xs select-none"
      onKeyDown={onKeyDown}
    >
      <g aria-hidden>
        {layout.zones.map((zone, index) => (
          <Zone key={zone.zone} {...zone} index={index} radius={layout.radius} />
        ))}
        <Lines layout={layout} links={links} touches={touches} />
      </g>
      {layout.spots.map((spot) => {
        const node = byName.get(spot.name);
        return (
          node && (
            <Marker
              key={spot.name}
              id={`${id}-${spot.name}`}
              spot={spot}
              radius={layout.radius}
              description={[node.name, stateName(node), roleName(node), node.zone].filter(Boolean).join(", ")}
              tone={stateTone(node)}
              icon={iconOf(node)}
              isUp={isResponding(node)}
              isFilled={layout.kind === "grid" && linked.has(node.name) && isResponding(node)}
              isSelected={node.name === selected}
              onSelect={onSelect}
            />
          )
        );
      })}
    </svg>
  );
}

function iconOf(node: Node): LucideIcon {
  if (node.asleep) return Moon;
  if (node.state === "down") return X;
  if (node.state === "suspect") return TriangleAlert;
  if (node.role === "leader") return Crown;
  if (node.draining || node.state === "left") return CircleOff;
  return node.trusted ? Server : LockKeyhole;
}

function Zone({ zone, count, shape, index, radius }: ZoneShape & { index: number; radius: number }) {
  if ("path" in shape) {
    const band = { stroke: zoneColor(index), strokeWidth: 2 * radius + 16, strokeOpacity: 0.16 };
    return <path d={shape.path} fill="none" strokeLinecap="round" strokeLinejoin="round" {...band} />;
  }
  return (
    <>
      <rect {...shape} rx={8} className="fill-background stroke-border" />
      <text x={shape.x + 12} y={shape.y + 20} className="fill-foreground font-medium">
        {shorten(zone || "No zone", Math.floor((shape.width - 56) / 7))}
      </text>
      <text x={shape.x + shape.width - 12} y={shape.y + 20} textAnchor="end" className="fill-muted-foreground">
        {count}
      </text>
    </>
  );
}

function Lines({ layout, links, touches }: { layout: Layout; links: Link[]; touches: (link: Link) => boolean }) {
  const spots = new Map(layout.spots.map((spot) => [spot.name, spot]));
  // In a grid, a line to each of hundreds of nodes would hide them. Their fill shows the direct links.
  const drawn = links.flatMap((link) => {
    const [from, to] = [spots.get(link.node), spots.get(link.peer)];
    return from && to && (layout.kind === "ring" || link.relayed)
      ? [{ link, from, to, key: `${link.node} ${link.peer}` }]
      : [];
  });
  const labelled = drawn.filter(({ link }) => spots.size <= 3 || (spots.size <= LABELLED_LINKS_MAX && touches(link)));
  return (
    <>
      {drawn.map(({ link, from, to, key }) => (
        <line
          key={key}
          data-link={key}
          x1={from.x}
          y1={from.y}
          x2={to.x}
          y2={to.y}
          strokeWidth={touches(link) || link.relayed ? 1.5 : 1}
          data-transport={link.transport}
          strokeDasharray={LINE_STYLES[link.transport].dashes}
          strokeOpacity={touches(link) || link.relayed ? 0.9 : spots.size <= 6 ? 0.4 : 0.18}
          className={LINE_STYLES[link.transport].color}
        />
      ))}
      {labelled.map(
        ({ link, from, to, key }) =>
          link.rtt_ms !== null && (
            <g key={key} transform={`translate(${(from.x + to.x) / 2} ${(from.y + to.y) / 2})`}>
              <rect x={-26} y={-9} width={52} height={18} rx={9} className="fill-card stroke-border" />
              <text y={4} textAnchor="middle" className="fill-muted-foreground text-[11px] tabular-nums">
                {formatRoundTrip(link.rtt_ms)}
              </text>
            </g>
          ),
      )}
    </>
  );
}

interface MarkerProps {
  id: string;
  spot: Spot;
  radius: number;
  description: string;
  tone: Tone;
  icon: LucideIcon;
  isUp: boolean;
  isFilled: boolean;
  isSelected: boolean;
  onSelect: (name: string) => void;
}

const Marker = memo(function Marker(props: MarkerProps) {
  const { spot, radius, icon: Icon, isFilled, isSelected } = props;
  const { x, y, label, name } = spot;
  const square = (half: number) => ({ x: x - half, y: y - half, width: 2 * half, height: 2 * half });
  const corner = (half: number) => (props.isUp ? half : half / 2.5);
  const iconSize = Math.max(10, radius);
  return (
    <g
      id={props.id}
      role="option"
      aria-selected={isSelected}
      className={cn("cursor-pointer", TONES[props.tone])}
      onClick={() => props.onSelect(name)}
      onDoubleClick={() => navigate(`/nodes/${name}`)}
    >
      <title>{props.description}</title>
      {/* This makes the gap between the node and its name clickable. */}
      {label && <line x1={x} y1={y} x2={label.x} y2={label.y} strokeWidth={2 * radius} stroke="transparent" />}
      <rect
        {...square(radius + 4)}
        rx={corner(radius + 4)}
        strokeWidth={2}
        className={cn("fill-transparent", isSelected && "stroke-ring")}
      />
      <rect
        {...square(radius)}
        rx={corner(radius)}
        strokeWidth={radius > 10 ? 1.5 : 1}
        className={cn("stroke-current", isFilled && "fill-current")}
      />
      {(radius > 10 || Icon !== Server) && (
        <Icon x={x - iconSize / 2} y={y - iconSize / 2} size={iconSize} className={cn(isFilled && "text-card")} />
      )}
      {label && (
        <text
          x={label.x}
          y={label.y}
          textAnchor={label.anchor}
          className={cn("fill-foreground", isSelected ? "font-semibold" : "font-medium")}
        >
          {shorten(name, label.chars)}
        </text>
      )}
    </g>
  );
});
