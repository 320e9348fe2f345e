import { Crown } from "lucide-react";
import { useEffect, useLayoutEffect, useMemo, useRef, useState } from "react";

import { api, call } from "@/api/client";
import { useQuery } from "@/api/hooks";
import { ProblemAlert } from "@/components/states";
import { Card } from "@/components/ui/card";
import { cn } from "@/lib/cn";
import { TRANSPORTS } from "@/screens/nodes/describe";
import { Drawing, LINE_STYLES, zoneColor } from "@/screens/nodes/map/Drawing";
import { type Layout, layOut } from "@/screens/nodes/map/layout";
import { LinkPanel } from "@/screens/nodes/map/LinkPanel";
import type { Link, Links, Node } from "@sdk/schema";

const REFRESH_MS = 3000;
const SETTLE_MS = 150;

/** A map of the nodes and their links. A large mesh shows the links of the selected node only. `nodes` is not empty. */
export function MeshMap({ nodes }: { nodes: Node[] }) {
  const [box, width] = useWidth();
  const [chosen, setChosen] = useState<string>();
  const selected = nodes.find((node) => node.name === chosen) ?? nodes.find((node) => node.self) ?? nodes[0]!;
  const members = JSON.stringify(nodes.map(({ name, zone }) => ({ name, zone })));
  const layout = useMemo(() => layOut(JSON.parse(members) as Pick<Node, "name" | "zone">[], width), [members, width]);
  const { links, error, reload } = useLinks(nodes, layout.kind === "grid" ? selected.name : undefined);
  return (
    <Card aria-label="Map" className="grid grid-cols-1 md:grid-cols-[minmax(0,1fr)_17rem]">
      {/* The minimum height is that of a full panel, so that a grid stays in place while links load. */}
      <div className={cn("flex flex-col gap-3 p-4 pt-3", layout.kind === "grid" && "md:min-h-118")}>
        <div className="flex items-baseline justify-between">
          <h2 className="font-semibold">Map</h2>
          <p className="text-xs text-muted-foreground max-md:hidden">Click a node or use the arrow keys</p>
        </div>
        <ProblemAlert error={error} onRetry={reload} />
        <div ref={box} className="my-auto">
          <Drawing
            layout={layout}
            width={width}
            nodes={nodes}
            links={links?.links}
            selected={selected.name}
            onSelect={setChosen}
          />
        </div>
        <Legend layout={layout} selected={selected.name} links={links?.links ?? []} />
      </div>
      <LinkPanel node={selected} nodes={nodes} links={links} failed={!!error} isWholeMesh={layout.kind === "ring"} />
    </Card>
  );
}

function useWidth() {
  const box = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(640);
  useLayoutEffect(() => {
    const element = box.current;
    if (!element) return;
    const measure = () => element.clientWidth > 0 && setWidth(element.clientWidth);
    const observer = new ResizeObserver(measure);
    observer.observe(element);
    measure();
    return () => observer.disconnect();
  }, []);
  return [box, width] as const;
}

/** Load the links of the mesh or of one node, and load them again as soon as a node changes its state. */
function useLinks(nodes: Node[], only: string | undefined) {
  const node = useSettled(only);
  const { data, error, reload } = useQuery<Links>(
    `links ${node ?? ""}`,
    (signal) => call(api.GET("/v1/links", { params: { query: { node } }, signal })),
    { refreshMs: REFRESH_MS },
  );
  // In a large mesh some node is always changing, and a reload would cancel the request before it.
  const states = only ? "" : nodes.map((each) => `${each.name} ${each.state} ${each.direct}`).join();
  const loadedFor = useRef(states);
  useEffect(() => {
    if (loadedFor.current !== states) reload();
    loadedFor.current = states;
  }, [states, reload]);
  return { links: node === only ? data : undefined, error, reload };
}

/** Follow a value once it stops changing, so that a held arrow key does not send a request for each node. */
function useSettled<T>(value: T): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), SETTLE_MS);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}

function Legend({ layout, selected, links }: { layout: Layout; selected: string; links: Link[] }) {
  const drawn = (Object.keys(LINE_STYLES) as Link["transport"][]).filter(
    (transport) =>
      (layout.kind === "ring" || transport === "relay") && links.some((link) => link.transport === transport),
  );
  const item = "flex min-w-0 items-center gap-1.5";
  return (
    <ul aria-label="Legend" className="flex flex-wrap gap-x-4 gap-y-1 text-xs text-muted-foreground">
      <li className={item}>
        <Crown className="size-3.5" aria-hidden /> Leader
      </li>
      {layout.kind === "grid" && (
        <>
          <li className={item}>
            <span className="size-2.5 shrink-0 rounded-full bg-success" />
            <span className="truncate">Linked to {selected}</span>
          </li>
          <li className={item}>
            <span className="size-2.5 rounded-full border border-success" /> Not linked
          </li>
          <li className={item}>
            <span className="size-2.5 rounded-xs border border-danger bg-danger-soft" /> Not responding
          </li>
        </>
      )}
      {drawn.map((transport) => (
        <li key={transport} className={item}>
          <svg width={24} height={2} className={LINE_STYLES[transport].color} aria-hidden>
            <path d="M0 1h24" strokeWidth={2} strokeDasharray={LINE_STYLES[transport].dashes} />
          </svg>
          {TRANSPORTS[transport]}
        </li>
      ))}
      {layout.kind === "ring" &&
        layout.zones.map(({ zone }, index) => (
          <li key={zone} className={item}>
            <span className="h-2.5 w-4 shrink-0 rounded-full opacity-45" style={{ background: zoneColor(index) }} />
            <span className="truncate">{zone}</span>
          </li>
        ))}
    </ul>
  );
}
