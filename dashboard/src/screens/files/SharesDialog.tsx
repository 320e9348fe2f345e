import type { ReactNode } from "react";

import { api, call } from "@/api/client";
import { useAction, useQuery } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Loadable, ProblemAlert } from "@/components/states";
import { Time } from "@/components/text";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { command } from "@/lib/command";
import type { SharePage } from "@sdk/schema";

/** The share links of a bucket, each with a button that ends it. */
export function SharesDialog({ bucket, onClose }: { bucket: string; onClose: () => void }) {
  const links = useQuery(bucket, (signal) => call(api.GET("/v1/shares", { params: { query: { bucket } }, signal })));
  return (
    <Dialog title={`Share links in ${bucket}`} description="A link that you end cannot be restored." onClose={onClose}>
      <Loadable state={links}>{(page) => <Links page={page} onEnded={links.reload} />}</Loadable>
      <Command text={command("storage", "shares", "--bucket", bucket)} />
      <DialogFooter>
        <Button onClick={onClose}>Done</Button>
      </DialogFooter>
    </Dialog>
  );
}

function Links({ page, onEnded }: { page: SharePage; onEnded: () => void }) {
  const shares = [...page.shares].sort((one, other) => one.key.localeCompare(other.key));
  return (
    <ul aria-label="Share links" className="divide-y">
      {shares.length === 0 && <li className="py-2 text-muted-foreground">This bucket has no share links.</li>}
      {shares.map((share) => (
        <Row key={share.id} id={share.id} name={share.key} onEnded={onEnded}>
          {share.version && `Version ${share.version} · `}
          Created by {share.created_by} · expires <Time at={share.expires_at} />
        </Row>
      ))}
      {page.after && <li className="py-2 text-muted-foreground">There are more links; the command lists them all.</li>}
      {page.unlisted_before && (
        <Row id="unlisted" name="Unlisted links in all buckets" onEnded={onEnded}>
          Links from before the mesh was upgraded <Time at={page.unlisted_before} /> can only be ended together.
        </Row>
      )}
    </ul>
  );
}

interface RowProps {
  id: string;
  name: string;
  onEnded: () => void;
  children: ReactNode;
}

function Row({ id, name, onEnded, children }: RowProps) {
  const end = useAction(async () => {
    await call(api.DELETE("/v1/shares/{id}", { params: { path: { id } } }));
    onEnded();
  });
  return (
    <li className="grid gap-2 py-2">
      <div className="flex items-center justify-between gap-3">
        <div className="min-w-0">
          <div className="font-medium wrap-anywhere">{name}</div>
          <div className="text-[13px] text-muted-foreground">{children}</div>
        </div>
        <ActionButton
          scope="data"
          variant="outline"
          size="sm"
          busy={end.busy}
          aria-label={`End ${name}`}
          onClick={() => void end.run()}
        >
          End
        </ActionButton>
      </div>
      <ProblemAlert error={end.error} />
    </li>
  );
}
