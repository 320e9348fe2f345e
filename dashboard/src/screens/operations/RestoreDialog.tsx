import { useId, useState } from "react";

import { ActionDialog } from "@/components/actions";
import { Field, Input, Select } from "@/components/ui/input";
import { command } from "@/lib/command";
import { momentsOf, toField, toIso, type Zone } from "@/screens/operations/moments";
import { startRestore } from "@/screens/operations/restore";
import type { PostgresPeriod } from "@sdk/schema";

/** A database's name has at most 40 characters. */
const STEM_CHARS_MAX = 28;

interface RestoreDialogProps {
  database: string;
  /** The names that are in use. */
  databases: string[];
  /** Oldest first, and not empty. */
  periods: PostgresPeriod[];
  onClose: () => void;
}

export function RestoreDialog({ databases, periods, onClose, ...props }: RestoreDialogProps) {
  const listId = useId();
  const [database, setDatabase] = useState(props.database);
  const [typedName, setName] = useState<string>();
  const [zone, setZone] = useState<Zone>("local");
  const [latest] = useState(() => Date.parse(periods.at(-1)!.end));
  const [typedTime, setTime] = useState<string>();
  const time = typedTime ?? toField(latest, zone);
  const source = database.trim();
  const name = typedName ?? (source && unusedName(source, databases));
  const target = name.trim();
  const moments = momentsOf(time, zone);
  const timeError = checkTime(time, moments, periods, zone);
  const at = moments.length === 1 ? toIso(moments[0]!) : "";
  const nameError = databases.includes(target) && "This database exists, and a restore never replaces one.";
  return (
    <ActionDialog
      title="Restore to a point in time"
      description="This copies a database as it was at a past moment into a new one. The original is not touched."
      command={command("db", "postgres", "restore", source || "DB", "--at", at || "TIME", "--as", target || "NEW")}
      submitLabel="Restore"
      canSubmit={Boolean(source && target && at && !timeError && !nameError)}
      perform={() => startRestore({ database: source, at, name: target })}
      onClose={onClose}
    >
      <Field label="Database" hint="It may have been dropped since.">
        <Input list={listId} value={database} onChange={(event) => setDatabase(event.target.value)} />
      </Field>
      <datalist id={listId}>
        {databases.map((each) => (
          <option key={each} value={each} />
        ))}
      </datalist>
      <div className="grid grid-cols-1 gap-4 sm:grid-cols-[3fr_2fr]">
        <Field label="As it was at" hint={at && zone === "local" && `That is ${at} in UTC.`} error={timeError}>
          <Input type="datetime-local" step={1} value={time} onChange={(event) => setTime(event.target.value)} />
        </Field>
        <Field label="Time zone">
          <Select value={zone} onChange={(event) => setZone(event.target.value as Zone)}>
            <option value="local">{Intl.DateTimeFormat().resolvedOptions().timeZone} (local)</option>
            <option value="utc">UTC</option>
          </Select>
        </Field>
      </div>
      <Field label="Name of the new database" error={nameError}>
        <Input value={name} onChange={(event) => setName(event.target.value)} />
      </Field>
    </ActionDialog>
  );
}

function unusedName(source: string, taken: string[]): string {
  const stem = `${source.slice(0, STEM_CHARS_MAX)}_restored`;
  let name = stem;
  for (let number = 2; taken.includes(name); number++) name = `${stem}${number}`;
  return name;
}

/** The node checks the end of the last period, because that moves with its clock. */
function checkTime(text: string, moments: number[], periods: PostgresPeriod[], zone: Zone): string | undefined {
  const [moment] = moments;
  if (!/^\d{4}-/.test(text)) return "Enter a date and a time.";
  if (moment === undefined) return "This time does not exist here, because the clocks were put forward.";
  if (moments.length > 1) return "This time came twice, because the clocks were put back. Enter it in UTC.";
  const next = periods.find(({ end }, index) => index === periods.length - 1 || moment <= Date.parse(end));
  if (!next || moment >= Date.parse(next.start)) return undefined;
  return `This time cannot be restored. The next one that can is ${toField(Date.parse(next.start), zone).replace("T", " ")}.`;
}
