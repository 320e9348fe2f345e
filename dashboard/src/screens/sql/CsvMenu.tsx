import { Download } from "lucide-react";

import { localError } from "@/api/errors";
import { useAction } from "@/api/hooks";
import { ProblemAlert } from "@/components/states";
import { Button } from "@/components/ui/button";
import { DropdownMenu, DropdownMenuItem } from "@/components/ui/dropdown-menu";
import { saveFile } from "@/lib/download";
import { formatBytes, plural } from "@/lib/format";
import { execute } from "@/screens/sql/database";
import { batchesOf, Collector, OVERFLOW_BYTES_MAX, type StatementResult } from "@/screens/sql/results";
import { useSql } from "@/screens/sql/store";
import type { Statement } from "@/screens/sql/tables/statements";
import { type Target, toCsv, wholeTableQuery } from "@/screens/sql/text";

const BYTE_ORDER_MARK = "\ufeff";

/** Download all rows of a result, or of the table that it previews. A file that lacks rows says so in its name. */
export function CsvMenu({ result }: { result: StatementResult }) {
  const run = useSql((state) => state.run);
  const tableQuery = run && wholeTableQuery(run.sql);
  const which = tableQuery ? " all rows" : isWhole(result) ? "" : ` the first ${plural(keptRows(result), "row")}`;
  const read = async () => (run && tableQuery ? readTable({ sql: tableQuery, parameters: [] }, run) : result);
  return <DownloadMenu label={`Download${which}`} stem="result" read={read} className="-mr-2 ml-auto" />;
}

interface DownloadMenuProps {
  label: string;
  /** The file's name without its extension. */
  stem: string;
  read: () => Promise<StatementResult>;
  className?: string;
}

export function DownloadMenu({ label, stem, read, className }: DownloadMenuProps) {
  const download = useAction(async (forSpreadsheet: boolean) => {
    const saved = await read();
    const header = toCsv([saved.columns?.map((column) => column.name) ?? []], forSpreadsheet);
    const parts: BlobPart[] = [forSpreadsheet ? BYTE_ORDER_MARK : "", header];
    for await (const rows of batchesOf(saved)) parts.push(new Blob([toCsv(rows, forSpreadsheet)]));
    saveFile(isWhole(saved) ? `${stem}.csv` : `${stem}-first-${keptRows(saved)}-rows.csv`, parts);
  });
  const trigger = (
    <Button variant="ghost" size="sm" busy={download.busy} className={className}>
      <Download /> {label}
    </Button>
  );
  return (
    <>
      <DropdownMenu trigger={trigger}>
        <DropdownMenuItem onSelect={() => void download.run(false)}>Exact CSV</DropdownMenuItem>
        <DropdownMenuItem onSelect={() => void download.run(true)}>
          CSV for a spreadsheet (formulas escaped)
        </DropdownMenuItem>
      </DropdownMenu>
      <ProblemAlert error={download.error} className="order-last w-full" />
    </>
  );
}

function keptRows(result: StatementResult): number {
  return result.rows.length + result.overflowCount;
}

function isWhole(result: StatementResult): boolean {
  return result.tag !== null && keptRows(result) === result.rowCount;
}

export async function readTable({ sql, parameters }: Statement, target: Target): Promise<StatementResult> {
  const hint = "export it with `freecloud db query --csv`";
  const collector = new Collector();
  for await (const part of execute(sql, target, undefined, parameters.length > 0 ? parameters : undefined)) {
    collector.add(part);
    if (collector.isFull) throw localError("page", `the table has over ${formatBytes(OVERFLOW_BYTES_MAX)}`, { hint });
  }
  const result = collector.snapshot().at(-1);
  if (!result?.columns || !isWhole(result)) throw localError("interrupted", "the response ended early", { hint });
  return result;
}
