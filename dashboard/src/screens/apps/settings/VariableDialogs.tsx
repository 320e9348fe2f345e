/** Dialogs that add variables to an app's draft. They send nothing. */

import { type ReactNode, type SubmitEvent, useMemo, useState } from "react";

import { ProblemAlert } from "@/components/states";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { Checkbox, Field, Input, Textarea } from "@/components/ui/input";
import { plural } from "@/lib/format";
import { HIDDEN } from "@/screens/apps/settings/draft";
import type { Variable } from "@/screens/apps/settings/variables";
import { parsePasted, VARIABLE_NAME, VARIABLE_NAME_RULE } from "@/screens/deploy/envFile";

export interface Entry {
  name: string;
  value: string;
  isSecret: boolean;
}

interface Props {
  known: Variable[];
  onAdd: (entries: Entry[]) => void;
  onClose: () => void;
}

const SECRET_HINT = "Otherwise it is stored unencrypted, and everyone who may deploy can read it.";

/** Add a variable, or give `variable` another value. */
export function VariableDialog({ variable, known, onAdd, onClose }: Props & { variable?: Variable }) {
  const isHidden = variable !== undefined && (variable.value?.includes(HIDDEN) ?? true);
  const [typedName, setName] = useState(variable?.name ?? "");
  const [value, setValue] = useState(isHidden ? "" : (variable?.value ?? ""));
  const [isSecret, setSecret] = useState(variable?.kind === "secret");
  const name = typedName.trim();
  const isValid = VARIABLE_NAME.test(name);
  const exists = !variable && known.some((each) => each.name === name);
  // A secret or a password is not shown, so saving the form untouched must not empty it.
  const needsValue = isSecret || isHidden;
  return (
    <FormDialog
      title={variable ? `Edit ${variable.name}` : "Add a variable"}
      submitLabel="Add to changes"
      canSubmit={isValid && (value !== "" || !needsValue)}
      onSubmit={() => onAdd([{ name, value, isSecret }])}
      onClose={onClose}
    >
      {!variable && (
        <Field
          label="Name"
          error={name !== "" && !isValid && VARIABLE_NAME_RULE}
          hint={exists && `${name} already exists. Its value will be replaced.`}
        >
          <Input value={typedName} className="font-mono" onChange={(event) => setName(event.target.value)} />
        </Field>
      )}
      <Field label="Value" hint={value !== value.trim() && "The value starts or ends with white space, which is kept."}>
        <Textarea rows={3} value={value} className="font-mono" onChange={(event) => setValue(event.target.value)} />
      </Field>
      <Checkbox label="Secret" hint={SECRET_HINT} checked={isSecret} onChange={() => setSecret(!isSecret)} />
    </FormDialog>
  );
}

export function PasteDialog({ known, onAdd, onClose }: Props) {
  const [text, setText] = useState("");
  const [isSecret, setSecret] = useState(true);
  const { file, error } = useMemo(() => parsePasted(text), [text]);
  const secrets = new Set(known.filter(({ kind }) => kind === "secret").map(({ name }) => name));
  const entries = [...(file?.values ?? [])].map(([name, value]) => ({
    name,
    value,
    isSecret: isSecret || secrets.has(name),
  }));
  const replaced = entries.filter(({ name }) => known.some((each) => each.name === name)).map(({ name }) => name);
  return (
    <FormDialog
      title="Paste a .env file"
      submitLabel={entries.length > 0 ? `Add ${plural(entries.length, "variable")}` : "Add"}
      canSubmit={entries.length > 0}
      onSubmit={() => onAdd(entries)}
      onClose={onClose}
    >
      <Field label="Contents" hint={replaced.length > 0 && `This replaces ${replaced.join(", ")}.`}>
        <Textarea
          rows={8}
          value={text}
          placeholder="NAME=value"
          className="font-mono"
          onChange={(event) => setText(event.target.value)}
        />
      </Field>
      <ProblemAlert error={error} />
      {file && file.warnings.length > 0 && (
        <Alert tone="warning">
          {file.warnings.map((warning) => (
            <p key={warning}>{warning}</p>
          ))}
        </Alert>
      )}
      <Checkbox
        label="Store them as secrets"
        hint="Otherwise they are stored unencrypted. A name that is a secret already stays one."
        checked={isSecret}
        onChange={() => setSecret(!isSecret)}
      />
    </FormDialog>
  );
}

interface FormDialogProps {
  title: string;
  submitLabel: string;
  canSubmit: boolean;
  onSubmit: () => void;
  onClose: () => void;
  children: ReactNode;
}

function FormDialog({ title, submitLabel, canSubmit, onSubmit, onClose, children }: FormDialogProps) {
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (canSubmit) onSubmit();
  };
  return (
    <Dialog title={title} description="Nothing changes until you review and apply the changes." onClose={onClose}>
      <form onSubmit={submit} className="flex flex-col gap-4">
        {children}
        <DialogFooter>
          <Button variant="outline" onClick={onClose}>
            Cancel
          </Button>
          <Button type="submit" disabled={!canSubmit}>
            {submitLabel}
          </Button>
        </DialogFooter>
      </form>
    </Dialog>
  );
}
