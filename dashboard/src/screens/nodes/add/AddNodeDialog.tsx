import { type SubmitEvent, useState } from "react";

import { api, call } from "@/api/client";
import { useAction } from "@/api/hooks";
import { Command } from "@/components/Command";
import { ProblemAlert } from "@/components/states";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { Checkbox, Field, Input, Select } from "@/components/ui/input";
import { labelChanges, labelProblem, type LabelRow } from "@/screens/nodes/actions/labels";
import { LabelFields } from "@/screens/nodes/actions/LabelsDialog";
import { EMPTY_DRAFT } from "@/screens/nodes/add/hosted";
import { AddHostedDialog, HostedForm } from "@/screens/nodes/add/HostedForm";
import { inviteLine } from "@/screens/nodes/add/joining";
import { JoinSteps } from "@/screens/nodes/add/JoinSteps";
import type { Invite, TaskRequest } from "@sdk/schema";

const MINUTE_MS = 60_000;
const LIFETIMES = {
  "10m": { label: "10 minutes", ms: 10 * MINUTE_MS },
  "1h": { label: "1 hour", ms: 60 * MINUTE_MS },
  "1d": { label: "1 day", ms: 24 * 60 * MINUTE_MS },
  "7d": { label: "7 days", ms: 7 * 24 * 60 * MINUTE_MS },
  "30d": { label: "30 days", ms: 30 * 24 * 60 * MINUTE_MS },
};

const KINDS = {
  machine: { label: "Your machine", description: "Create an invite, then run one command on the new machine." },
  hosted: { label: "Hosted node", description: "Run an untrusted node with a public URL at a hosting provider." },
};
type Kind = keyof typeof KINDS;

interface Created {
  invite: Invite;
  uses: number;
}

/** Add a machine with an invite and watch it arrive, or create a hosted node at a provider. */
export function AddNodeDialog({ onClose }: { onClose: () => void }) {
  const [created, setCreated] = useState<Created>();
  const [kind, setKind] = useState<Kind>("machine");
  const [draft, setDraft] = useState(EMPTY_DRAFT);
  const [request, setRequest] = useState<TaskRequest>();
  if (request) return <AddHostedDialog request={request} onBack={() => setRequest(undefined)} onClose={onClose} />;
  return (
    <Dialog
      title="Add a node"
      description={created ? "The command contains a secret token, which is shown only once." : KINDS[kind].description}
      className="max-w-xl"
      onClose={onClose}
    >
      {created ? (
        <JoinSteps {...created} onClose={onClose} />
      ) : (
        <>
          <KindChoice kind={kind} onChange={setKind} />
          {kind === "machine" ? (
            <InviteForm onCreated={setCreated} onClose={onClose} />
          ) : (
            <HostedForm draft={draft} onChange={setDraft} onSubmit={setRequest} onClose={onClose} />
          )}
        </>
      )}
    </Dialog>
  );
}

function KindChoice({ kind, onChange }: { kind: Kind; onChange: (kind: Kind) => void }) {
  return (
    <div role="radiogroup" aria-label="Kind of node" className="grid grid-cols-2 gap-3">
      {(["machine", "hosted"] as const).map((each) => (
        <label
          key={each}
          className="flex cursor-pointer items-start gap-2 rounded-lg border px-3 py-2.5 font-medium has-checked:border-accent has-checked:bg-accent-soft"
        >
          <input
            type="radio"
            name="kind"
            className="mt-0.5 size-4 shrink-0 accent-primary"
            checked={kind === each}
            onChange={() => onChange(each)}
          />
          {KINDS[each].label}
        </label>
      ))}
    </div>
  );
}

function InviteForm({ onCreated, onClose }: { onCreated: (created: Created) => void; onClose: () => void }) {
  const [usesText, setUsesText] = useState("1");
  const [expires, setExpires] = useState<keyof typeof LIFETIMES>("1h");
  const [untrusted, setUntrusted] = useState(false);
  const [rows, setRows] = useState<LabelRow[]>([]);
  const uses = /^[1-9]\d{0,8}$/.test(usesText) ? Number(usesText) : undefined;
  const labels = labelChanges({}, rows);
  const create = useAction(async (uses: number) => {
    const body = { uses, life_ms: LIFETIMES[expires].ms, labels, untrusted };
    onCreated({ invite: await call(api.POST("/v1/invites", { body })), uses });
  });
  const canSubmit = uses !== undefined && !labelProblem(rows);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (canSubmit) void create.run(uses);
  };
  return (
    <form onSubmit={submit} onChange={create.reset} className="flex flex-col gap-4">
      <div className="grid grid-cols-2 gap-4">
        <Field label="Number of nodes" error={uses === undefined && "Enter a whole number from 1."}>
          <Input inputMode="numeric" value={usesText} onChange={(event) => setUsesText(event.target.value.trim())} />
        </Field>
        <Field label="Expires after">
          <Select value={expires} onChange={(event) => setExpires(event.target.value as keyof typeof LIFETIMES)}>
            {Object.entries(LIFETIMES).map(([value, { label }]) => (
              <option key={value} value={value}>
                {label}
              </option>
            ))}
          </Select>
        </Field>
      </div>
      <Checkbox
        label="Untrusted"
        hint="The node gets only encrypted file chunks and the apps that allow it. It gets no keys, SQL data or vote."
        checked={untrusted}
        onChange={(event) => setUntrusted(event.target.checked)}
      />
      <LabelFields rows={rows} onChange={setRows} />
      <ProblemAlert error={create.error} />
      <Command text={inviteLine({ uses: uses ?? 1, expires, untrusted, labels })} />
      <DialogFooter>
        <Button variant="outline" onClick={onClose}>
          Cancel
        </Button>
        <Button type="submit" busy={create.busy} disabled={!canSubmit}>
          Create invite
        </Button>
      </DialogFooter>
    </form>
  );
}
