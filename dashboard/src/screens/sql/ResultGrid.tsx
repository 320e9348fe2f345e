import { useVirtualizer } from "@tanstack/react-virtual";
import { ArrowDown, ArrowUp } from "lucide-react";
import { memo, useCallback, useEffect, useMemo, useRef, useState } from "react";

import { CopyButton } from "@/components/Command";
import { Dialog } from "@/components/ui/dialog";
import { cn } from "@/lib/cn";
import { plural } from "@/lib/format";
import type { Row } from "@/screens/sql/results";
import type { Sort } from "@/screens/sql/tables/statements";
import type { QueryColumn } from "@sdk/schema";

const ROW_PX = 32;
const SAMPLE_ROWS = 200;
export const CELL_CHARS_MAX = 200;
export const DIALOG_CHARS_MAX = 20_000;
const NUMBER_TYPES = new Set(["int2", "int4", "int8", "float4", "float8", "numeric", "oid"]);

/** What the grid needs to show one page of a table, whose long values are incomplete. */
interface Browsing {
  offset: number;
  /** The grid scrolls to the top when this changes. */
  pageId: string;
  sort: Sort | undefined;
  onSort: (column: string) => void;
  onEdit: ((index: number, column?: string) => void) | undefined;
}

interface ResultGridProps {
  label: string;
  columns: QueryColumn[];
  rows: Row[];
  browsing?: Browsing;
}

/** A table that renders only the rows in view. A row's number opens its whole values. */
export function ResultGrid({ label, columns, rows, browsing }: ResultGridProps) {
  const scroller = useRef<HTMLDivElement>(null);
  const [opened, setOpened] = useState<number>();
  const open = useCallback((index: number) => setOpened(index), []);
  const widths = useMemo(() => columns.map((column, index) => widthOf(column, index, rows)), [columns, rows]);
  const virtualizer = useVirtualizer({
    count: rows.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => ROW_PX,
    overscan: 12,
  });
  const items = virtualizer.getVirtualItems();
  const offset = browsing?.offset ?? 0;
  useEffect(() => void scroller.current?.scrollTo({ top: 0 }), [browsing?.pageId]);
  const numberWidth = String(offset + rows.length).length + 4;
  const openedRow = opened === undefined ? undefined : rows[opened];
  return (
    <div
      ref={scroller}
      role="group"
      aria-label={label}
      tabIndex={0}
      className={cn(
        "relative max-h-[28rem] overflow-auto border-t font-mono text-[13px] -outline-offset-2 [overflow-anchor:none]",
        browsing && "max-h-[max(20rem,100dvh-27rem)]",
      )}
    >
      <table
        aria-label={label}
        aria-rowcount={rows.length + 1}
        className="min-w-full table-fixed border-separate border-spacing-0 text-left"
        style={{ width: `${widths.reduce((sum, width) => sum + width, numberWidth)}ch` }}
      >
        <thead className="sticky top-0 z-10 bg-muted">
          <tr aria-rowindex={1}>
            <th scope="col" style={{ width: `${numberWidth}ch` }}>
              <span className="sr-only">Row</span>
            </th>
            {columns.map((column, index) => (
              <ColumnHeader key={index} column={column} width={widths[index]} browsing={browsing} />
            ))}
            <td aria-hidden />
          </tr>
        </thead>
        <tbody>
          <tr aria-hidden style={{ height: items[0]?.start ?? 0 }} />
          {items.map(({ index }) => (
            <GridRow
              key={index}
              index={index}
              number={offset + index + 1}
              row={rows[index] ?? []}
              columns={columns}
              isEditable={!!browsing?.onEdit}
              onOpen={browsing?.onEdit ?? open}
            />
          ))}
          <tr aria-hidden style={{ height: virtualizer.getTotalSize() - (items.at(-1)?.end ?? 0) }} />
        </tbody>
      </table>
      {openedRow && (
        <RowDialog
          number={offset + (opened ?? 0) + 1}
          isWhole={!browsing}
          row={openedRow}
          columns={columns}
          onClose={() => setOpened(undefined)}
        />
      )}
    </div>
  );
}

function ColumnHeader({ column, width, browsing }: { column: QueryColumn; width?: number; browsing?: Browsing }) {
  const sort = browsing?.sort?.column === column.name ? browsing.sort : undefined;
  const isNumber = NUMBER_TYPES.has(column.type);
  const Arrow = sort?.isDescending ? ArrowDown : ArrowUp;
  const classes = cn("block w-full px-3 py-1.5", isNumber ? "text-right" : "text-left");
  const content = (
    <>
      <span className="block truncate">{column.name}</span>
      <span className="block truncate text-xs font-normal text-muted-foreground">
        {typeName(column)}
        {sort && <Arrow className="ml-1 inline size-3 text-accent" aria-hidden />}
      </span>
    </>
  );
  return (
    <th
      scope="col"
      title={column.name}
      aria-sort={sort && (sort.isDescending ? "descending" : "ascending")}
      style={{ width: `${width}ch` }}
      className="p-0 font-medium"
    >
      {browsing ? (
        <button
          type="button"
          aria-description="Sort by this column"
          className={cn(classes, "-outline-offset-2 hover:text-accent")}
          onClick={() => browsing.onSort(column.name)}
        >
          {content}
        </button>
      ) : (
        <div className={classes}>{content}</div>
      )}
    </th>
  );
}

interface GridRowProps {
  index: number;
  number: number;
  row: Row;
  columns: QueryColumn[];
  isEditable: boolean;
  onOpen: (index: number, column?: string) => void;
}

const GridRow = memo(function GridRow({ index, number, row, columns, isEditable, onOpen }: GridRowProps) {
  // A click that ends a selection is for copying.
  const edit = (column: string) => getSelection()?.isCollapsed !== false && onOpen(index, column);
  return (
    <tr aria-rowindex={index + 2} style={{ height: ROW_PX }} className="*:border-t hover:bg-muted/50">
      <th scope="row" className="p-0 font-normal">
        <button
          type="button"
          aria-label={`${isEditable ? "Edit" : "Open"} row ${number}`}
          title={isEditable ? "Edit or delete the row" : "Show the whole row"}
          className="block h-7 w-full pr-2 text-right text-xs text-accent -outline-offset-2 hover:underline"
          onClick={() => onOpen(index)}
        >
          {number}
        </button>
      </th>
      {columns.map((column, place) => (
        <td
          key={place}
          className={cn(
            "overflow-hidden px-3 text-ellipsis whitespace-pre",
            NUMBER_TYPES.has(column.type) && "text-right",
            isEditable && "cursor-pointer",
          )}
          onClick={isEditable ? () => edit(column.name) : undefined}
        >
          <Value column={column} value={row[place]?.slice(0, CELL_CHARS_MAX).replace(/\r\n|[\r\n]/g, "↵") ?? null} />
        </td>
      ))}
      <td aria-hidden />
    </tr>
  );
});

function Value({ column, value }: { column: QueryColumn; value: string | null }) {
  if (value === null) {
    return (
      <span data-null className="rounded-sm bg-muted px-1 font-sans text-xs text-muted-foreground italic">
        NULL
      </span>
    );
  }
  return column.type === "bool" ? String(value === "t") : value;
}

function RowDialog(props: { number: number; isWhole: boolean; row: Row; columns: QueryColumn[]; onClose: () => void }) {
  const { number, isWhole, row, columns, onClose } = props;
  return (
    <Dialog
      title={`Row ${number}`}
      description={plural(columns.length, "column")}
      onClose={onClose}
      className="max-w-2xl"
    >
      <dl className="grid grid-cols-1 gap-2">
        {columns.map((column, index) => {
          const value = row[index] ?? null;
          const isLong = !!value && value.length > DIALOG_CHARS_MAX;
          return (
            <div key={index} className="border-t pt-2">
              <dt className="font-medium wrap-anywhere">
                {column.name} <span className="text-xs font-normal text-muted-foreground">{typeName(column)}</span>
              </dt>
              <dd className="flex min-h-8 items-start gap-2">
                <div className="min-w-0 flex-1 py-1.5 font-mono text-[13px] wrap-anywhere whitespace-pre-wrap">
                  <Value column={column} value={value?.slice(0, DIALOG_CHARS_MAX) ?? null} />
                  <span className="font-sans text-xs text-muted-foreground">
                    {value === "" && "Empty text"}
                    {isLong && ` … ${isWhole ? "Copy" : "Query"} the value to get all of it.`}
                  </span>
                </div>
                {value && (isWhole || !isLong) && <CopyButton text={value} label={`Copy ${column.name}`} />}
              </dd>
            </div>
          );
        })}
      </dl>
    </Dialog>
  );
}

function typeName({ type }: QueryColumn): string {
  return type.startsWith("_") ? `${type.slice(1)}[]` : type;
}

/** Choose a column's width in characters. It is fixed, because widths would otherwise jump while the rows scroll. */
function widthOf(column: QueryColumn, index: number, rows: Row[]): number {
  // A number that is cut off reads as another number, so all rows count for those.
  const isNumber = NUMBER_TYPES.has(column.type);
  const sample = isNumber ? rows : [...rows.slice(0, SAMPLE_ROWS), ...rows.slice(-SAMPLE_ROWS)];
  const longest = sample.reduce((most, row) => Math.max(most, row[index]?.length ?? 0), 5);
  return Math.min(Math.max(longest, column.name.length, typeName(column).length), isNumber ? 80 : 48) + 4;
}
