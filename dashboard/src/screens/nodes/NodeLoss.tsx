import { Facts } from "@/components/Page";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { useLive } from "@/live/topics";
import type { VolumeLoss } from "@sdk/schema";

/** Show what the loss of a node would cost the apps whose volumes it serves. */
export function NodeLoss({ name }: { name: string }) {
  const loss = useLive("status").data?.tolerance?.volumes?.find((each) => each.node === name);
  return loss && <LossCard loss={loss} />;
}

export function LossCard({ loss }: { loss: VolumeLoss }) {
  const effects: [string, string[], string][] = [
    ["Fail over", loss.fail_over, "with every synced write"],
    ["Wait for a recovery", loss.need_recovery, "with every synced write"],
    ["Stop", loss.lose_writes, "and may lose recent writes"],
  ];
  const items = effects
    .filter(([, apps]) => apps.length > 0)
    .map(([effect, apps, data]): [string, string] => [effect, `${apps.join(", ")}, ${data}`]);
  return (
    <Card>
      <CardHeader title="If this node is lost" description="These apps have their volumes here." />
      <CardContent>
        <Facts items={items} />
      </CardContent>
    </Card>
  );
}
