import { LoaderCircle } from "lucide-react";
import { useState } from "react";

import { ActionButton } from "@/components/actions";
import { Sentence } from "@/components/text";
import { Button } from "@/components/ui/button";
import { plural } from "@/lib/format";
import { onDemand } from "@/lib/onDemand";
import { sizeOf } from "@/screens/apps/settings/draft";
import { discardDraft, dismissRun, isApplying, useChanges } from "@/screens/apps/settings/store";

const ReviewDialog = onDemand(async () => (await import("@/screens/apps/settings/ReviewDialog")).ReviewDialog);

/** The bar below an app's tabs that counts its unapplied changes, or follows their release. */
export function ChangesBar({ app }: { app: string }) {
  const { draft, run } = useChanges(app);
  const [isOpen, setOpen] = useState(false);
  const count = sizeOf(draft);
  const close = () => {
    setOpen(false);
    dismissRun(app);
  };
  return (
    <>
      {count > 0 && (
        <section
          aria-label="Unapplied changes"
          className="sticky bottom-3 z-20 flex items-center gap-2 rounded-xl border border-accent/40 bg-card py-2 pr-2 pl-4 shadow-lg"
        >
          {isApplying(run) && <LoaderCircle aria-hidden className="size-4 shrink-0 animate-spin text-accent" />}
          <p role="status" className="min-w-0 flex-1 font-medium wrap-anywhere">
            {run && !run.result ? <Sentence text={run.status} /> : `${plural(count, "change")} not applied`}
          </p>
          {!isApplying(run) && (
            <Button variant="ghost" size="sm" onClick={() => discardDraft(app)}>
              Discard
            </Button>
          )}
          {run ? (
            <Button size="sm" onClick={() => setOpen(true)}>
              {run.result ? "See what failed" : "Show progress"}
            </Button>
          ) : (
            <ActionButton scope="deploy" size="sm" onClick={() => setOpen(true)}>
              Review changes
            </ActionButton>
          )}
        </section>
      )}
      {isOpen && <ReviewDialog app={app} onClose={close} />}
    </>
  );
}
