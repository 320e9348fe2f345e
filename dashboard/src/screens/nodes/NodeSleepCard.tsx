import { Sun } from "lucide-react";

import { ActionButton } from "@/components/actions";
import { Facts } from "@/components/Page";
import { Time } from "@/components/text";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Progress } from "@/components/ui/progress";
import { formatNumber } from "@/lib/format";
import { canWake } from "@/screens/nodes/describe";
import type { Node, NodeSleep } from "@sdk/schema";

const STATES: Record<NodeSleep["state"], string> = {
  awake: "Awake",
  asleep: "Asleep",
  waking: "Waking",
  failed: "It did not wake",
};

const KEPT_AWAKE = { relay: "It relays a link between other nodes", worker: "It runs a worker" };

/** Show whether a hosted node sleeps, and how much of its provider's free allowance it has used. */
export function NodeSleepCard({ node, sleep, onWake }: { node: Node; sleep: NodeSleep; onWake: () => void }) {
  const state = (
    <>
      {STATES[sleep.state]}
      {sleep.reason && ` (${sleep.reason})`}
      {sleep.since && (
        <span className="text-muted-foreground">
          {" · "}
          <Time at={sleep.since} />
        </span>
      )}
    </>
  );
  const items: Parameters<typeof Facts>[0]["items"] = [["State", state]];
  if (sleep.kept_awake_by) items.push(["Cannot sleep", KEPT_AWAKE[sleep.kept_awake_by]]);
  items.push(["This month", <Hours key="hours" sleep={sleep} />]);
  return (
    <Card data-sleep={sleep.state}>
      <CardHeader title="Sleep" description="Its provider stops it while it is idle. It wakes when an app needs it.">
        {canWake(node) && (
          <ActionButton scope="admin" variant="outline" size="sm" onClick={onWake}>
            <Sun aria-hidden /> Wake
          </ActionButton>
        )}
      </CardHeader>
      <CardContent>
        <Facts items={items} />
      </CardContent>
    </Card>
  );
}

function Hours({ sleep: { awake_hours: own, shared_hours: shared, free_hours: free } }: { sleep: NodeSleep }) {
  if (!free) return <>Awake for about {formatNumber(own)} h</>;
  const percent = (100 * shared) / free;
  return (
    <div className="grid max-w-md gap-1.5">
      <p>
        About {formatNumber(shared)} of {formatNumber(free)} free hours
        {shared > own && `, of which this node used ${formatNumber(own)}`}
      </p>
      <Progress label="Free hours used" percent={percent} barClassName={percent >= 90 ? "bg-warning" : undefined} />
      <p className="text-[13px] text-muted-foreground">Other free services of the same account share these hours.</p>
    </div>
  );
}
