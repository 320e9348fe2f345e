import { Badge } from "@/components/ui/badge";
import { useLive } from "@/live/topics";
import { stateName, stateTone } from "@/screens/nodes/describe";
import type { Node } from "@sdk/schema";

export function StateBadges({ node }: { node: Node }) {
  const isMain = useLive("status").data?.main_node?.main === node.name;
  return (
    <>
      <Badge tone={stateTone(node)} dot>
        {stateName(node)}
      </Badge>
      {isMain && <Badge title="Continues alone while the other node is away">main</Badge>}
      {!node.direct && node.state !== "down" && !node.asleep && (
        <Badge tone="warning" title="Only other nodes can reach it">
          indirect
        </Badge>
      )}
    </>
  );
}

/** Show a node's labels, or the first `max` of them and the number of the rest. */
export function LabelChips({ labels, max = Infinity }: { labels: Node["labels"]; max?: number }) {
  const texts = Object.entries(labels).map(([key, value]) => `${key}=${value}`);
  return (
    <span className="flex min-w-0 flex-wrap items-center gap-1 text-xs text-muted-foreground">
      {texts.slice(0, max).map((text) => (
        <span
          key={text}
          title={text}
          className={`rounded-md bg-muted px-1.5 py-0.5 font-mono ${max < Infinity ? "max-w-36 truncate" : "wrap-anywhere"}`}
        >
          {text}
        </span>
      ))}
      {texts.length > max && <span title={texts.slice(max).join("\n")}>+{texts.length - max}</span>}
    </span>
  );
}
