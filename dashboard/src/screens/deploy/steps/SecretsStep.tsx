import { ClipboardPaste, FileInput, Plus, X } from "lucide-react";
import { type ClipboardEvent, type InputHTMLAttributes, type SubmitEvent, useEffect, useRef, useState } from "react";

import { type ApiError, asApiError, localError } from "@/api/errors";
import { ActionButton } from "@/components/actions";
import { ProblemAlert } from "@/components/states";
import { Code } from "@/components/text";
import { Button } from "@/components/ui/button";
import { Card, CardContent, CardHeader } from "@/components/ui/card";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { Field, Input, Textarea } from "@/components/ui/input";

import { parseEnv } from "../envFile";
import type { Checked } from "../machine";
import { isBlank, rowProblem, type SecretRow, type SecretsChange } from "../secrets";
import type { Project } from "../source/project";
import { dispatch, importEnvFile, planDeploy, useWizard } from "../store";
import { StepFooter, Warnings } from "./parts";

function change(secretsChange: SecretsChange): void {
  dispatch({ type: "secrets", change: secretsChange });
}

export function SecretsStep({ project, checked }: { project: Project; checked: Checked }) {
  const { busy, error, secrets } = useWizard();
  const [isPasting, setPasting] = useState(false);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    void planDeploy();
  };
  return (
    <>
      <form onSubmit={submit} className="flex flex-col gap-4">
        {checked.missing.length + checked.present.length > 0 && (
          <Card>
            <CardHeader
              title="Required secrets"
              description="The manifest lists these. They belong to the mesh, so other apps can list them too."
            />
            <CardContent className="flex flex-col gap-4">
              {checked.missing.map((name) => (
                <Field key={name} label={<span className="font-mono">{name}</span>}>
                  <SecretInput
                    value={secrets.shared.get(name) ?? ""}
                    onValue={(value) => change({ kind: "shared", name, value })}
                  />
                </Field>
              ))}
              <Names title="Already set" names={checked.present} />
            </CardContent>
          </Card>
        )}
        <Card>
          <CardHeader
            title={`Secrets of ${checked.name}`}
            description="Optional environment variables for this app alone. They take effect with this release, are stored encrypted, and are never shown again."
          />
          <CardContent className="flex flex-col gap-3">
            <Names
              title="Kept from before"
              names={checked.own.filter((name) => !secrets.rows.some((row) => row.name === name))}
            />
            {secrets.rows.map((row, index) => (
              <Row
                key={row.id}
                row={row}
                number={index + 1}
                problem={rowProblem(row, secrets.rows)}
                replaces={checked.own.includes(row.name)}
              />
            ))}
            <Warnings texts={secrets.importWarnings} />
            <div className="flex flex-wrap gap-2">
              <Button variant="outline" size="sm" onClick={() => change({ kind: "add" })}>
                <Plus aria-hidden />
                Add a secret
              </Button>
              {[...project.envFiles.keys()].map((path) => (
                <Button
                  key={path}
                  variant="outline"
                  size="sm"
                  className="max-w-full"
                  onClick={() => void importEnvFile(path)}
                >
                  <FileInput aria-hidden />
                  <span className="truncate">Import {path}</span>
                </Button>
              ))}
              <Button variant="outline" size="sm" onClick={() => setPasting(true)}>
                <ClipboardPaste aria-hidden />
                Paste a .env file
              </Button>
            </div>
          </CardContent>
        </Card>
        <ProblemAlert error={error} />
        <StepFooter back="settings">
          <ActionButton type="submit" scope="deploy" busy={busy}>
            Review
          </ActionButton>
        </StepFooter>
      </form>
      {isPasting && <PasteDialog onClose={() => setPasting(false)} />}
    </>
  );
}

export function Names({ title, names }: { title: string; names: string[] }) {
  if (names.length === 0) return null;
  return (
    <p className="flex flex-wrap items-baseline gap-1.5 wrap-anywhere">
      <span className="text-muted-foreground">{title}:</span>
      {names.map((name) => (
        <Code key={name}>{name}</Code>
      ))}
    </p>
  );
}

function Row({
  row,
  number,
  problem,
  replaces,
}: {
  row: SecretRow;
  number: number;
  problem?: string;
  replaces: boolean;
}) {
  const { id } = row;
  const note = problem ?? (replaces && "This replaces the stored value.");
  return (
    <div className="grid grid-cols-[minmax(0,1fr)_auto] items-center gap-2 max-sm:border-b max-sm:pb-3 sm:grid-cols-[minmax(0,1fr)_minmax(0,1fr)_auto]">
      <Input
        aria-label={`Name of secret ${number}`}
        aria-invalid={!!problem}
        placeholder="NAME"
        className="font-mono max-sm:col-span-full"
        autoFocus={isBlank(row)}
        value={row.name}
        onChange={(event) => change({ kind: "edit", id, name: event.target.value.trim() })}
      />
      <SecretInput
        aria-label={`Value of secret ${number}`}
        value={row.value}
        onValue={(value) => change({ kind: "edit", id, value })}
      />
      <Button
        variant="ghost"
        size="icon"
        aria-label={`Remove secret ${number}`}
        onClick={() => change({ kind: "remove", id })}
      >
        <X />
      </Button>
      {note && (
        <p className={`col-span-full text-[13px] ${problem ? "text-danger" : "text-muted-foreground"}`}>{note}</p>
      )}
    </div>
  );
}

interface SecretInputProps extends InputHTMLAttributes<HTMLInputElement> {
  value: string;
  onValue: (value: string) => void;
}

/**
 * A write-only field: the value is never put back into the document, and the placeholder only says that there is one.
 * It is not a password field, because browsers would offer to save that.
 */
function SecretInput({ value, onValue, ...props }: SecretInputProps) {
  const input = useRef<HTMLInputElement>(null);
  useEffect(() => {
    // An import or a paste has replaced what was typed.
    if (input.current && input.current.value !== value) input.current.value = "";
  }, [value]);
  // A field of one line would drop the line breaks of a pasted key or certificate.
  const paste = (event: ClipboardEvent) => {
    const text = event.clipboardData.getData("text").replaceAll("\r\n", "\n");
    if (!text.trimEnd().includes("\n")) return;
    event.preventDefault();
    onValue(text);
  };
  const lines = value.trimEnd().split("\n").length;
  return (
    <Input
      ref={input}
      className="not-placeholder-shown:[-webkit-text-security:disc]"
      placeholder={value ? `••••••••${lines > 1 ? ` (${lines} lines)` : ""}` : "Value"}
      onPaste={paste}
      onChange={(event) => onValue(event.target.value)}
      {...props}
    />
  );
}

function PasteDialog({ onClose }: { onClose: () => void }) {
  const [error, setError] = useState<ApiError>();
  const submit = (event: SubmitEvent<HTMLFormElement>) => {
    event.preventDefault();
    try {
      const env = parseEnv(event.currentTarget.querySelector("textarea")?.value ?? "", "pasted text");
      if (env.values.size === 0) throw localError("env", "the text sets no variables");
      change({ kind: "import", env });
      onClose();
    } catch (failure) {
      setError(asApiError(failure));
    }
  };
  return (
    <Dialog title="Paste a .env file" description="Each NAME=VALUE line becomes a secret." onClose={onClose}>
      <form onSubmit={submit} className="flex flex-col gap-4">
        <Textarea aria-label="Variables" rows={8} className="font-mono" placeholder={"API_KEY=…\nDEBUG=0"} />
        <ProblemAlert error={error} />
        <DialogFooter>
          <Button variant="outline" onClick={onClose}>
            Cancel
          </Button>
          <Button type="submit">Import</Button>
        </DialogFooter>
      </form>
    </Dialog>
  );
}
