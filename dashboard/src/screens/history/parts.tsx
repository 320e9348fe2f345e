/** What the screens of apps and projects show of their history. The code of each part loads when it is first needed. */

import type { Loaded } from "@/api/hooks";
import { onDemand } from "@/lib/onDemand";
import { type Change, isRunning } from "@/screens/projects/changes";
import type { AppHistory } from "@sdk/schema";

export const HistoryCard = onDemand(async () => (await import("@/screens/history/HistoryCard")).HistoryCard);
const ChangeCard = onDemand(async () => (await import("@/screens/projects/ChangeCard")).ChangeCard);
const UnconfirmedSecrets = onDemand(
  async () => (await import("@/screens/history/UnconfirmedSecrets")).UnconfirmedSecrets,
);

interface Props {
  name: string;
  change: Change | undefined;
  history: Loaded<AppHistory>;
}

/** The latest change that this page has started, and the secrets that keep a clone stopped. */
export function HistoryNotices({ name, change, history: { data, reload } }: Props) {
  return (
    <>
      {change && <ChangeCard name={name} change={change} />}
      {!!data?.unconfirmed.length && !isRunning(change) && <UnconfirmedSecrets history={data} onChanged={reload} />}
    </>
  );
}
