import { Code } from "@/components/text";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { describeVolume } from "@/screens/apps/settings/volumes";
import type { Plan } from "@sdk/schema";

/** The volumes of the planned release, including those that the deploy adds for the data in the source. */
export function KeptData({ plan: { volumes } }: { plan: Plan }) {
  if (!volumes?.length) return null;
  return (
    <Card>
      <CardHeader title="Data that is kept" description="It outlasts restarts and deploys. The app has one replica." />
      <CardContent>
        <ul aria-label="Data that is kept" className="space-y-1 wrap-anywhere">
          {volumes.map((volume) => (
            <li key={volume.name}>
              <Code>{volume.name}</Code> keeps {describeVolume(volume)}
            </li>
          ))}
        </ul>
      </CardContent>
    </Card>
  );
}
