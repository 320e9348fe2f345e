import { ChevronLeft, ChevronRight, KeyRound, Plus, RefreshCw } from "lucide-react";
import { useState } from "react";

import { useQuery } from "@/api/hooks";
import { ActionButton } from "@/components/actions";
import { Command } from "@/components/Command";
import { Loadable, Loading, ProblemAlert } from "@/components/states";
import { Badge } from "@/components/ui/badge";
import { Button } from "@/components/ui/button";
import { Card, CardHeader } from "@/components/ui/card";
import { plural } from "@/lib/format";
import { DownloadMenu, readTable } from "@/screens/sql/CsvMenu";
import { runStatement } from "@/screens/sql/database";
import { CELL_CHARS_MAX, DIALOG_CHARS_MAX, ResultGrid } from "@/screens/sql/ResultGrid";
import { refreshCatalog } from "@/screens/sql/store";
import { Filters } from "@/screens/sql/tables/Filters";
import { KeyDialog } from "@/screens/sql/tables/KeyDialog";
import { EditDialog, InsertDialog } from "@/screens/sql/tables/RowDialogs";
import { describeTable, keyOf, whyReadOnly } from "@/screens/sql/tables/rows";
import {
  countRows,
  type Filter,
  PAGE_ROWS,
  selectAll,
  selectPage,
  type Sort,
  statementCommand,
  type Table,
  type View,
} from "@/screens/sql/tables/statements";
import type { Target } from "@/screens/sql/text";
import { useCatalogChange } from "@/screens/sql/useCatalogChange";

export function TableBrowser({ schema, name, target }: { schema: string; name: string; target: Target }) {
  const table = useQuery("table", (signal) => describeTable(schema, name, target, signal));
  useCatalogChange(table.reload);
  return (
    <Card aria-label={`Table ${name}`}>
      <Loadable state={table} rows={8}>
        {(data) => <Rows key={JSON.stringify(data)} table={data} target={target} />}
      </Loadable>
    </Card>
  );
}

type Opened = "insert" | { rowKey: string[]; focus: string | undefined };

function Rows({ table, target }: { table: Table; target: Target }) {
  const [view, setView] = useState<View>({ filters: [], sort: undefined, offset: 0 });
  const [opened, setOpened] = useState<Opened>();
  const [isAddingKey, setAddingKey] = useState(false);
  const [round, setRound] = useState(0);
  const readOnly = whyReadOnly(table);
  const page = useQuery(JSON.stringify(view), async (signal) => {
    // A row without a key cannot be read again when it is opened, so the page needs more of its values.
    const chars = (readOnly ? DIALOG_CHARS_MAX : CELL_CHARS_MAX) + 1;
    const { rows } = await runStatement(selectPage(table, view, chars), target, signal);
    return { view, rows: rows.slice(0, PAGE_ROWS), hasMore: rows.length > PAGE_ROWS };
  });
  // The previous page stays while the next loads, so that the grid keeps its focus and its sideways position.
  const [shown, setShown] = useState(page.data);
  if (page.data && page.data !== shown) setShown(page.data);
  const reload = () => {
    page.reload();
    setRound((count) => count + 1);
  };
  useCatalogChange(reload);

  const rows = page.error ? [] : (shown?.rows ?? []);
  const offset = shown?.view.offset ?? 0;
  const isFiltered = view.filters.length > 0;
  const isLoading = !page.data && !page.error;
  const open = (index: number, focus?: string) => setOpened({ rowKey: keyOf(table, rows[index] ?? []), focus });
  const dialog = { table, target, onChange: reload, onClose: () => setOpened(undefined) };
  const turn = (by: number, isPossible: boolean) => ({
    "aria-disabled": !isPossible,
    onClick: () => isPossible && setView({ ...view, offset: view.offset + by }),
  });
  return (
    <>
      <CardHeader
        title={
          <>
            <span className="font-normal text-muted-foreground">{table.schema}.</span>
            {table.name} {readOnly && <Badge className="ml-1">Read-only</Badge>}
          </>
        }
        description={readOnly}
      >
        <Button variant="ghost" size="icon" aria-label="Refresh rows" onClick={refreshCatalog}>
          <RefreshCw />
        </Button>
        {!table.isView && table.key.length === 0 && (
          <ActionButton scope="data" needsQuorum={false} size="sm" variant="outline" onClick={() => setAddingKey(true)}>
            <KeyRound /> Add a key
          </ActionButton>
        )}
        <ActionButton
          scope="data"
          needsQuorum={false}
          size="sm"
          blockedBy={readOnly}
          onClick={() => setOpened("insert")}
        >
          <Plus /> Insert row
        </ActionButton>
      </CardHeader>
      <Filters
        columns={table.columns}
        filters={view.filters}
        onChange={(filters) => setView({ ...view, filters, offset: 0 })}
      />
      <ProblemAlert error={page.error} onRetry={page.reload} className="mx-4 mb-3" />
      <ResultGrid
        label={`Rows of ${table.name}`}
        columns={table.columns}
        rows={rows}
        browsing={{
          offset,
          pageId: JSON.stringify(shown?.view),
          sort: view.sort,
          onSort: (column) => setView({ ...view, sort: nextSort(view.sort, column), offset: 0 }),
          onEdit: readOnly ? undefined : open,
        }}
      />
      {!shown && isLoading && <Loading />}
      {page.data?.rows.length === 0 && (
        <p className="border-t px-4 py-10 text-center text-muted-foreground">
          {offset > 0 ? "No more rows." : isFiltered ? "No row matches the filters." : "No rows yet."}
        </p>
      )}
      <div className="flex flex-wrap items-center gap-2 border-t px-4 py-2 text-[13px] text-muted-foreground">
        <span role="status" aria-busy={isLoading} className="tabular-nums">
          {isLoading ? "Loading…" : rows.length > 0 && rangeText(offset, rows.length)}
        </span>
        <RowCount key={JSON.stringify([view.filters, round])} table={table} filters={view.filters} target={target} />
        <DownloadMenu
          label={isFiltered ? "Download matching rows" : "Download"}
          stem={isFiltered ? `${table.name}-filtered` : table.name}
          read={() => readTable(selectAll(table, view), target)}
        />
        <div className="ml-auto flex gap-2">
          <Button variant="outline" size="icon" aria-label="Previous page" {...turn(-PAGE_ROWS, view.offset > 0)}>
            <ChevronLeft />
          </Button>
          <Button variant="outline" size="icon" aria-label="Next page" {...turn(PAGE_ROWS, !!page.data?.hasMore)}>
            <ChevronRight />
          </Button>
        </div>
      </div>
      <Command text={statementCommand(selectPage(table, view), target)} className="mx-2 mb-2" />
      {isAddingKey && <KeyDialog table={table} target={target} onClose={() => setAddingKey(false)} />}
      {opened === "insert" ? <InsertDialog {...dialog} /> : opened && <EditDialog {...dialog} {...opened} />}
    </>
  );
}

function rangeText(offset: number, count: number): string {
  return `Rows ${(offset + 1).toLocaleString("en-US")} to ${(offset + count).toLocaleString("en-US")}`;
}

/** Go from unsorted to ascending, to descending, and back. */
function nextSort(sort: Sort | undefined, column: string): Sort | undefined {
  if (sort?.column !== column) return { column, isDescending: false };
  return sort.isDescending ? undefined : { column, isDescending: true };
}

/** Count only on request, because that reads the whole table. */
function RowCount({ table, filters, target }: { table: Table; filters: Filter[]; target: Target }) {
  const [isAsked, setAsked] = useState(false);
  const count = useQuery(isAsked ? "count" : null, async (signal) =>
    Number((await runStatement(countRows(table, filters), target, signal)).rows[0]?.[0]),
  );
  return (
    <>
      <Button
        variant="ghost"
        size="sm"
        aria-live="polite"
        busy={isAsked && count.data === undefined && !count.error}
        onClick={isAsked ? count.reload : () => setAsked(true)}
      >
        {count.data === undefined ? "Count rows" : `${plural(count.data, "row")} in all`}
      </Button>
      <ProblemAlert error={count.error} className="order-last w-full" />
    </>
  );
}
