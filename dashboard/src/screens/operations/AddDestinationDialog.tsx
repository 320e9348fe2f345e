import { Plus, X } from "lucide-react";
import { useState } from "react";
import { toast } from "sonner";

import { api, call } from "@/api/client";
import { ActionDialog } from "@/components/actions";
import { Button } from "@/components/ui/button";
import { Checkbox, Field, Input, Select } from "@/components/ui/input";
import {
  addCommand,
  checkHeader,
  type Draft,
  isName,
  type KindName,
  kindOf,
  KINDS,
  nameOf,
  newDraft,
  requestOf,
} from "@/screens/operations/destinations";

const WARNING_MS = 20_000;
const HEADERS_MAX = 16;
/** Without this, browsers fill in a saved password. */
const SECRET = { type: "password", autoComplete: "new-password" };

interface FieldsProps {
  draft: Draft;
  change: (changes: Partial<Draft>) => void;
}

interface AddDestinationDialogProps {
  /** The names that are in use. */
  names: string[];
  onAdded: () => void;
  onClose: () => void;
}

export function AddDestinationDialog({ names, onAdded, onClose }: AddDestinationDialogProps) {
  const [typed, setDraft] = useState(() => newDraft("slack"));
  const name = nameOf(typed);
  const exists = names.includes(name);
  const draft = { ...typed, replace: exists && typed.replace };
  const change = (changes: Partial<Draft>) => setDraft({ ...draft, ...changes });
  const { token, urlHint, example, signals } = kindOf(draft.kind)!;
  const isComplete =
    isName(name) &&
    draft.url.trim() !== "" &&
    draft.signals.length > 0 &&
    exists === draft.replace &&
    draft.headers.every((_, index) => !checkHeader(draft, index));
  const perform = async () => {
    const { headers, ...rest } = requestOf(draft);
    const body = { ...rest, headers: headers as Record<string, never> }; // the schema gives its values no type
    const added = await call(api.POST("/v1/telemetry", { body }));
    for (const warning of added.warnings) toast.warning(warning, { duration: WARNING_MS });
    onAdded();
    return `Added ${added.name}${draft.shouldTest ? ", which accepted a test" : ""}`;
  };
  const chooseKind = (kind: KindName) =>
    change({ kind, signals: KINDS[kind].signals, token: kindOf(kind)?.token ? draft.token : "" });
  return (
    <ActionDialog
      title="Add a destination"
      description="The URL, the token and the headers are stored encrypted. Only the scheme and the host are shown again."
      command={addCommand(draft)}
      submitLabel="Add destination"
      canSubmit={isComplete}
      perform={perform}
      onClose={onClose}
    >
      <div className="grid grid-cols-1 gap-4 sm:grid-cols-2">
        <Field label="Kind" hint={`Gets ${signals.join(", ")}.`}>
          <Select value={draft.kind} onChange={(event) => chooseKind(event.target.value as KindName)}>
            {Object.entries(KINDS).map(([kind, { label }]) => (
              <option key={kind} value={kind}>
                {label}
              </option>
            ))}
          </Select>
        </Field>
        <Field label="Name" error={!isName(name) && "Use up to 40 lowercase letters, digits and hyphens."}>
          <Input
            placeholder={draft.kind}
            value={draft.name}
            onChange={(event) => change({ name: event.target.value })}
          />
        </Field>
      </div>
      {exists && (
        <Checkbox
          label={`Replace the destination ${name}`}
          hint="It exists already. To keep it, choose another name."
          checked={draft.replace}
          onChange={(event) => change({ replace: event.target.checked })}
        />
      )}
      <Field label="URL" hint={urlHint}>
        <Input placeholder={example} value={draft.url} onChange={(event) => change({ url: event.target.value })} />
      </Field>
      {token && (
        <Field label={`${token} (optional)`}>
          <Input {...SECRET} value={draft.token} onChange={(event) => change({ token: event.target.value })} />
        </Field>
      )}
      <SignalFields draft={draft} change={change} />
      <HeaderFields draft={draft} change={change} />
      <Checkbox
        label="Send a test first"
        hint="The destination is added only if it accepts the test."
        checked={draft.shouldTest}
        onChange={(event) => change({ shouldTest: event.target.checked })}
      />
    </ActionDialog>
  );
}

function SignalFields({ draft, change }: FieldsProps) {
  const offered = KINDS[draft.kind].signals;
  const toggle = (signal: string) =>
    change({ signals: offered.filter((each) => draft.signals.includes(each) !== (each === signal)) });
  return (
    <>
      {offered.length > 1 && (
        <div role="group" aria-label="Signals" className="flex flex-wrap gap-x-5 gap-y-2">
          {offered.map((signal) => (
            <Checkbox
              key={signal}
              label={`Send ${signal}`}
              checked={draft.signals.includes(signal)}
              onChange={() => toggle(signal)}
            />
          ))}
        </div>
      )}
      <div className="grid grid-cols-1 gap-4 empty:hidden sm:grid-cols-2">
        {draft.signals.includes("traces") && (
          <Field label="Requests to trace (%)">
            <Input
              type="number"
              min={0}
              max={100}
              step="any"
              placeholder="1"
              value={draft.samplePercent}
              onChange={(event) => change({ samplePercent: event.target.value })}
            />
          </Field>
        )}
        {draft.signals.includes("metrics") && (
          <Field label="Seconds between metrics">
            <Input
              type="number"
              min={1}
              max={3600}
              placeholder="10"
              value={draft.intervalS}
              onChange={(event) => change({ intervalS: event.target.value })}
            />
          </Field>
        )}
      </div>
    </>
  );
}

function HeaderFields({ draft, change }: FieldsProps) {
  const { headers } = draft;
  const edit = (index: number, changes: Partial<Draft["headers"][number]>) =>
    change({ headers: headers.map((each, at) => (at === index ? { ...each, ...changes } : each)) });
  return (
    <>
      {headers.map(({ name, value }, index) => (
        <div key={index} className="flex items-start gap-2">
          <Field label={`Header ${index + 1}`} error={checkHeader(draft, index)} className="flex-1">
            <Input
              placeholder="X-Api-Key"
              value={name}
              onChange={(event) => edit(index, { name: event.target.value })}
            />
          </Field>
          <Field label={`Value ${index + 1}`} className="flex-1">
            <Input {...SECRET} value={value} onChange={(event) => edit(index, { value: event.target.value })} />
          </Field>
          <Button
            variant="ghost"
            size="icon"
            className="mt-7"
            aria-label={`Remove header ${index + 1}`}
            onClick={() => change({ headers: headers.filter((_, at) => at !== index) })}
          >
            <X />
          </Button>
        </div>
      ))}
      <div>
        <Button
          variant="outline"
          size="sm"
          disabled={headers.length >= HEADERS_MAX}
          onClick={() => change({ headers: [...headers, { name: "", value: "" }] })}
        >
          <Plus /> Add a header
        </Button>
      </div>
    </>
  );
}
