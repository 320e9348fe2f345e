import { useState } from "react";

import { ActionDialog } from "@/components/actions";
import { Field, Input, Select } from "@/components/ui/input";
import { runStatement } from "@/screens/sql/database";
import { refreshCatalog } from "@/screens/sql/store";
import { addKey, freeKeyName, statementCommand, type Table } from "@/screens/sql/tables/statements";
import type { Target } from "@/screens/sql/text";

/** No column has an empty name. */
const NEW_COLUMN = "";

/** Give a table a primary key, so that its rows can be edited. */
export function KeyDialog({ table, target, onClose }: { table: Table; target: Target; onClose: () => void }) {
  const [chosen, setChosen] = useState(NEW_COLUMN);
  const [newName, setNewName] = useState(() => freeKeyName(table));
  const isNew = chosen === NEW_COLUMN;
  const name = isNew ? newName.trim() : chosen;
  const isTaken = isNew && table.columns.some((column) => column.name === name);
  const statement = addKey(table, name, isNew);
  return (
    <ActionDialog
      title="Add a primary key"
      description={`A key identifies each row of ${table.name}, so that the rows can be edited. Their values stay as they are.`}
      command={name ? statementCommand(statement, target) : undefined}
      submitLabel="Add key"
      canSubmit={name !== "" && !isTaken}
      perform={async () => {
        await runStatement(statement, target);
        refreshCatalog();
        return `The rows of ${table.name} can now be edited`;
      }}
      onClose={onClose}
    >
      <Field
        label="Key"
        hint={isNew ? "New rows get the next number." : "Each row needs a value of its own there, and not NULL."}
      >
        <Select value={chosen} onChange={(event) => setChosen(event.target.value)}>
          <option value={NEW_COLUMN}>A new column that numbers the rows</option>
          <optgroup label="An existing column">
            {table.columns.map((column) => (
              <option key={column.name} value={column.name}>
                {column.name}
              </option>
            ))}
          </optgroup>
        </Select>
      </Field>
      {isNew && (
        <Field label="Column name" error={isTaken && "The table already has this column."}>
          <Input value={newName} onChange={(event) => setNewName(event.target.value)} />
        </Field>
      )}
    </ActionDialog>
  );
}
