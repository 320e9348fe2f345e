import { type ChangeEvent, useRef, useState } from "react";
import { Link } from "wouter";

import { upload } from "@/api/client";
import { asApiError, localError } from "@/api/errors";
import { useQuery } from "@/api/hooks";
import { Notices } from "@/components/notices";
import { Facts } from "@/components/Page";
import { ProblemAlert } from "@/components/states";
import { Code } from "@/components/text";
import { Alert } from "@/components/ui/alert";
import { Button } from "@/components/ui/button";
import { Dialog, DialogFooter } from "@/components/ui/dialog";
import { Checkbox, Field, Input, Select } from "@/components/ui/input";
import { command } from "@/lib/command";
import { plural } from "@/lib/format";
import { RevealDialog } from "@/screens/credentials/RevealDialog";
import { runStatement } from "@/screens/sql/database";
import { refreshCatalog } from "@/screens/sql/store";
import { tablesRoute, type Target, targetFlags } from "@/screens/sql/text";
import type { Choice, ImportedUpload, Problem } from "@sdk/schema";

/** The node's limit. It is checked here too, because a browser reports a refused upload as a lost connection. */
const FILE_MIB_MAX = 100;
const DETECT = {
  table: "",
  delimiter: "",
  encoding: "",
  decimal: "",
  dates: "",
  header_line: "",
  text: "",
  number: "",
};
const FIND_TABLE = `
  SELECT n.nspname, c.relname FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE c.oid = pg_catalog.to_regclass($1::text)`;

type Options = typeof DETECT;

/** List the options that are set and the answers, under the API's names. */
function entriesOf({ text, number, ...single }: Options, answers: Choice[]): [string, string][] {
  const columns = (option: string, names: string) =>
    names.split(",").map((name): [string, string] => [option, name.trim()]);
  const isAnswered = (name: string) => answers.some(({ parameter }) => parameter === name);
  const given = [
    ...Object.entries(single).filter(([name]) => !isAnswered(name)),
    ...columns("text", text),
    ...columns("number", number),
  ];
  return [
    ...given.filter(([, value]) => value !== ""),
    ...answers.map(({ parameter, value }): [string, string] => [parameter, value]),
  ];
}

function flagOf([name, value]: [string, string]): string {
  if (name === "allow_duplicates") return "--yes";
  return name === "header_line" && value === "0" ? "--no-header" : `--${name.replace("_", "-")}=${value}`;
}

export function ImportDialog({ target, owner, onClose }: { target: Target; owner: string; onClose: () => void }) {
  const [file, setFile] = useState<File>();
  const [options, setOptions] = useState(DETECT);
  const [sentBytes, setSentBytes] = useState<number>();
  const format = useRef<HTMLDetailsElement>(null);
  const [answers, setAnswers] = useState<Choice[]>([]);
  const [question, setQuestion] = useState<{ problem: Problem; picked?: Choice }>();
  const answered = question?.picked ? [...answers, question.picked] : answers;
  const entries = entriesOf({ ...options, table: options.table.trim() }, answered);
  // An answer holds only for the file and the options that raised its question.
  const forgetAnswers = () => {
    setAnswers([]);
    setQuestion(undefined);
  };
  const isTooLarge = !!file && file.size > FILE_MIB_MAX * 2 ** 20;
  const bind = (name: keyof Options) => ({
    value: options[name],
    onChange: (event: ChangeEvent<HTMLInputElement | HTMLSelectElement>) => {
      setOptions({ ...options, [name]: event.target.value });
      forgetAnswers();
    },
  });
  const send = async () => {
    if (!file) throw localError("page", "no file is chosen");
    const query = new URLSearchParams([["name", file.name], ["database", target.database], ...entries]);
    if (target.role) query.set("role", target.role);
    try {
      await file.slice(0, 1).arrayBuffer();
    } catch {
      throw localError("page", `cannot read ${file.name}`, { hint: "if you have changed it, choose it again" });
    }
    try {
      return await upload<ImportedUpload>("POST", `/v1/db/import?${query}`, file, { onProgress: setSentBytes });
    } catch (error) {
      const { problem } = asApiError(error);
      setAnswers(answered);
      setQuestion(problem.choices && { problem });
      if (format.current && !problem.choices && problem.status === 400) format.current.open = true;
      throw error;
    } finally {
      setSentBytes(undefined);
      refreshCatalog();
    }
  };
  return (
    <RevealDialog
      title="Import a CSV file"
      description={`Create a table in ${target.database} as ${owner}, or add rows to one. Either all rows are imported, or none.`}
      command={command("db", "import", file?.name ?? "FILE", ...entries.map(flagOf), ...targetFlags(target))}
      submitLabel="Import"
      canSubmit={!!file && !isTooLarge && (!question || !!question.picked)}
      isShownElsewhere={(error) => !!error.problem.choices}
      create={send}
      reveal={(imported) => <ImportedDialog imported={imported} target={target} onClose={onClose} />}
      onClose={onClose}
    >
      <Field label="File" error={isTooLarge && `Above ${FILE_MIB_MAX} MiB, run the command below on a node.`}>
        <Input
          type="file"
          accept=".csv,.tsv,.txt,text/csv"
          className="py-1.5 file:mr-3 file:font-medium file:text-accent"
          onClick={(event) => {
            event.currentTarget.value = ""; // choosing the same file again, after a correction, must be a change
            setFile(undefined);
          }}
          onChange={(event) => {
            setFile(event.target.files?.[0]);
            forgetAnswers();
          }}
        />
      </Field>
      <Field label="Table" hint="A new or existing table, as you would write it in SQL.">
        <Input placeholder="Named after the file" {...bind("table")} />
      </Field>
      <details ref={format}>
        <summary className="font-medium">Format options</summary>
        <div className="mt-3 grid grid-cols-2 gap-3">
          <Field label="Dates" hint={<Code>--dates</Code>}>
            <Select {...bind("dates")}>
              <option value="">Detect</option>
              <option value="dmy">Day first</option>
              <option value="mdy">Month first</option>
              <option value="ymd">Year first</option>
            </Select>
          </Field>
          <Field label="Decimal separator" hint={<Code>--decimal</Code>}>
            <Select {...bind("decimal")}>
              <option value="">Detect</option>
              <option value=".">Point</option>
              <option value=",">Comma</option>
            </Select>
          </Field>
          <Field label="Delimiter" hint="One character, or tab.">
            <Input placeholder="Detect" {...bind("delimiter")} />
          </Field>
          <Field label="Encoding" hint="Such as cp1250.">
            <Input placeholder="Detect" {...bind("encoding")} />
          </Field>
          <Field label="Header line" hint="0 if there is no header.">
            <Input inputMode="numeric" placeholder="Detect" {...bind("header_line")} />
          </Field>
          <Field label="Keep as text" hint="Columns, with commas between.">
            <Input {...bind("text")} />
          </Field>
          <Field label="Read as numbers" hint="Columns, with commas between.">
            <Input {...bind("number")} />
          </Field>
        </div>
      </details>
      {question && (
        <Alert tone="warning" title={question.problem.title}>
          <p>{question.problem.detail}</p>
          <div role="radiogroup" aria-label="Answer" className="grid gap-1 pt-1">
            {question.problem.choices?.map((choice) => (
              <Checkbox
                key={choice.label}
                type="radio"
                name="answer"
                label={choice.label}
                checked={choice === question.picked}
                onChange={() => setQuestion({ ...question, picked: choice })}
              />
            ))}
          </div>
        </Alert>
      )}
      <p role="status" className="text-[13px] text-muted-foreground empty:hidden">
        {file &&
          sentBytes !== undefined &&
          (sentBytes < file.size ? `Uploaded ${Math.floor((100 * sentBytes) / file.size)}%` : "Importing the rows…")}
      </p>
    </RevealDialog>
  );
}

function ImportedDialog({
  imported,
  target,
  onClose,
}: {
  imported: ImportedUpload;
  target: Target;
  onClose: () => void;
}) {
  const { table, created, rows, columns, notes } = imported;
  const found = useQuery(table, (signal) => runStatement({ sql: FIND_TABLE, parameters: [table] }, target, signal));
  const [schema, name] = found.data?.rows[0] ?? [];
  return (
    <Dialog
      title={`Imported ${plural(rows, "row")}`}
      description={created ? `The table ${table} was created with these columns.` : `They were added to ${table}.`}
      onClose={onClose}
    >
      {created && <Facts items={columns.map((column) => [column.name, column.type])} />}
      <Notices title="Check these decisions" notices={notes} />
      {created && (
        <p className="text-[13px] text-muted-foreground">To edit its rows, open the table and choose Add a key.</p>
      )}
      <ProblemAlert error={found.error} onRetry={found.reload} />
      <DialogFooter>
        <Button variant="outline" onClick={onClose}>
          Done
        </Button>
        {schema && name && (
          <Button asChild onClick={onClose}>
            <Link href={tablesRoute(target, { schema, name })}>Open table</Link>
          </Button>
        )}
      </DialogFooter>
    </Dialog>
  );
}
