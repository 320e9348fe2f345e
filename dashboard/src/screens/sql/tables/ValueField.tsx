import { KeyRound } from "lucide-react";
import { type ChangeEvent, useId } from "react";

import { Input, Select, Textarea } from "@/components/ui/input";
import { applyEdit, withLineFeeds } from "@/screens/sql/tables/lineEnds";
import { type Column, DEFAULT, EDIT_CHARS_MAX, isShort, type NewValue } from "@/screens/sql/tables/statements";

const PREVIEW_CHARS = 2000;

interface ValueFieldProps {
  column: Column;
  isKey: boolean;
  value: NewValue;
  /** The value to return to after NULL or Default. */
  stored: string | null;
  autoFocus: boolean;
  onChange: (value: NewValue) => void;
}

/** The control for one column. NULL and the default are choices beside it, so that any text can be a value. */
export function ValueField({ column, isKey, value, stored, autoFocus, onChange }: ValueFieldProps) {
  const id = useId();
  const text = typeof value === "string" ? value : "";
  const isTooLong = text.length > EDIT_CHARS_MAX && text === stored;
  const note = column.isComputed
    ? "The database computes this value."
    : isTooLong && "Only the start is shown, because the value is too long to edit here.";
  const control = {
    id,
    autoFocus,
    "aria-describedby": `${id}-type${note ? ` ${id}-note` : ""}`,
    placeholder: placeholderOf(column, value),
  };
  const typed = {
    ...control,
    readOnly: column.isComputed || isTooLong,
    value: withLineFeeds(isTooLong ? text.slice(0, PREVIEW_CHARS) : text),
    onChange: (event: ChangeEvent<HTMLInputElement | HTMLTextAreaElement>) =>
      onChange(applyEdit(text, event.target.value)),
  };
  const kinds = { value: stored ?? (column.type === "bool" ? "f" : ""), null: null, default: DEFAULT } as const;
  const hasDefault = column.default !== null;
  return (
    <div className="grid grid-cols-1 gap-1">
      <div className="flex min-h-7 items-center gap-2">
        <label htmlFor={id} className="min-w-0 font-medium wrap-anywhere">
          {column.name}
        </label>
        {isKey && <KeyRound role="img" aria-label="primary key" className="size-3 shrink-0 text-warning" />}
        <span id={`${id}-type`} className="flex-1 text-xs text-muted-foreground">
          {column.declaredType}
        </span>
        {!column.isComputed && (hasDefault || !column.isRequired) && (
          <Select
            aria-label={`Set ${column.name} to`}
            value={value === DEFAULT ? "default" : value === null ? "null" : "value"}
            className="h-7 w-auto shrink-0 px-1 sm:text-xs"
            onChange={(event) => onChange(kinds[event.target.value as keyof typeof kinds])}
          >
            <option value="value">Value</option>
            {!column.isRequired && <option value="null">NULL</option>}
            {hasDefault && <option value="default">Default</option>}
          </Select>
        )}
      </div>
      {column.type === "bool" && !column.isComputed ? (
        <Select {...control} value={text} className="font-mono" onChange={(event) => onChange(event.target.value)}>
          {!text && <option value="">{value === "" ? "" : control.placeholder}</option>}
          <option value="t">true</option>
          <option value="f">false</option>
        </Select>
      ) : isShort(column) || column.type === "numeric" ? (
        <Input {...typed} className="font-mono read-only:bg-muted" />
      ) : (
        <Textarea {...typed} rows={1} className="field-sizing-content max-h-48 font-mono read-only:bg-muted" />
      )}
      {note && (
        <p id={`${id}-note`} className="text-[13px] text-muted-foreground">
          {note}
        </p>
      )}
    </div>
  );
}

function placeholderOf(column: Column, value: NewValue): string {
  if (value === DEFAULT) return `Default: ${column.default ?? "NULL"}`;
  if (value === null) return "NULL";
  return /^(text|varchar|bpchar|citext)$/.test(column.type) ? "Empty text" : "";
}
