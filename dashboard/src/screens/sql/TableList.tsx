import { ChevronRight, Eye, KeyRound, Play, RefreshCw, Table2 } from "lucide-react";
import { useState } from "react";
import { Link } from "wouter";

import { useQuery } from "@/api/hooks";
import { Command } from "@/components/Command";
import { Empty, Loadable } from "@/components/states";
import { Button } from "@/components/ui/button";
import { Card, CardHeader } from "@/components/ui/card";
import { Input } from "@/components/ui/input";
import { Tooltip } from "@/components/ui/tooltip";
import { cn } from "@/lib/cn";
import { command } from "@/lib/command";
import { plural } from "@/lib/format";
import { type Catalog, listColumns, listTables, type TableInfo, TABLES_MAX } from "@/screens/sql/database";
import { openQuery, refreshCatalog, runQuery, useSql } from "@/screens/sql/store";
import { previewQuery, tablesRoute, targetFlags } from "@/screens/sql/text";
import { useCatalogChange } from "@/screens/sql/useCatalogChange";

const SHOWN_MAX = 300;
const FILTER_FROM = 8;

interface TableListProps {
  catalog: Catalog;
  /** Makes each table a link to its rows, instead of a list of its columns. */
  links?: { current: Pick<TableInfo, "schema" | "name"> | undefined };
}

export function TableList({ catalog, links }: TableListProps) {
  const tables = useQuery(JSON.stringify(catalog), (signal) => listTables(catalog, signal));
  useCatalogChange(tables.reload);
  return (
    <Card>
      <CardHeader title="Tables">
        <Button
          variant="ghost"
          size="icon"
          aria-label="Refresh tables"
          className="-my-1 -mr-2"
          onClick={refreshCatalog}
        >
          <RefreshCw />
        </Button>
      </CardHeader>
      <Loadable state={tables}>
        {(data) =>
          data.length > 0 ? (
            <Tables tables={data} catalog={catalog} links={links} />
          ) : (
            <Empty icon={Table2} title="No tables yet" description="Run CREATE TABLE, or import a CSV file." />
          )
        }
      </Loadable>
      <Command text={command("db", "tables", ...targetFlags(catalog))} className="m-2" />
    </Card>
  );
}

function Tables({ tables, catalog, links }: TableListProps & { tables: TableInfo[] }) {
  const [filter, setFilter] = useState("");
  const wanted = filter.trim().toLowerCase();
  const matches = tables.filter((table) => `${table.schema}.${table.name}`.toLowerCase().includes(wanted));
  const shown = matches.slice(0, SHOWN_MAX);
  return (
    <div className="px-2">
      {(tables.length >= FILTER_FROM || filter) && (
        <div className="px-2 pb-2">
          <Input
            type="search"
            aria-label="Filter tables"
            placeholder="Filter"
            value={filter}
            onChange={(event) => setFilter(event.target.value)}
          />
        </div>
      )}
      <ul aria-label="Tables" className="relative max-h-[60dvh] overflow-y-auto">
        {shown.map((table, index) => (
          <li key={table.oid}>
            {table.schema !== shown[index - 1]?.schema && (
              <h3 className="truncate px-2 py-1 text-xs font-medium text-muted-foreground">{table.schema}</h3>
            )}
            {links ? (
              <TableLink table={table} catalog={catalog} links={links} />
            ) : (
              <TableItem table={table} catalog={catalog} />
            )}
          </li>
        ))}
      </ul>
      <div className="px-2 text-[13px] text-muted-foreground *:py-1">
        {matches.length === 0 && <p>No table matches.</p>}
        {matches.length > SHOWN_MAX && <p>Filter to see {plural(matches.length - SHOWN_MAX, "more table")}.</p>}
        {tables.length === TABLES_MAX && <p>Only the first {plural(TABLES_MAX, "table")} are loaded.</p>}
      </div>
    </div>
  );
}

function TableLink({ table, catalog, links }: TableListProps & { table: TableInfo }) {
  const Icon = table.isView ? Eye : Table2;
  const isCurrent = links?.current?.schema === table.schema && links.current.name === table.name;
  return (
    <Link
      href={tablesRoute(catalog, table)}
      title={table.name}
      aria-current={isCurrent || undefined}
      className={cn(
        "flex h-8 items-center gap-2 rounded-md px-2 -outline-offset-2",
        isCurrent ? "bg-accent-soft font-medium text-accent" : "hover:bg-muted",
      )}
    >
      <Icon className={cn("size-4 shrink-0", !isCurrent && "text-muted-foreground")} aria-hidden />
      <span className="truncate">{table.name}</span>
    </Link>
  );
}

function TableItem({ table, catalog }: { table: TableInfo; catalog: Catalog }) {
  const [isOpen, setOpen] = useState(false);
  const isRunning = useSql((state) => state.run?.state === "running");
  const Icon = table.isView ? Eye : Table2;
  const preview = () => {
    const setting = catalog.isLocal ? "SET freecloud.read_level = 'local';\n" : "";
    openQuery({
      sql: setting + previewQuery(table.schema, table.name),
      database: catalog.database,
      role: catalog.role,
    });
    void runQuery();
    scrollTo(0, 0); // on a phone, the list is below the results
  };
  return (
    <>
      <div className="flex items-center">
        <button
          type="button"
          aria-expanded={isOpen}
          title={table.name}
          className="flex h-8 min-w-0 flex-1 items-center gap-1.5 rounded-md px-1 -outline-offset-2 hover:bg-muted"
          onClick={() => setOpen(!isOpen)}
        >
          <ChevronRight className={cn("size-3.5 shrink-0 text-muted-foreground", isOpen && "rotate-90")} aria-hidden />
          <Icon className="size-4 shrink-0 text-muted-foreground" aria-hidden />
          <span className="truncate">{table.name}</span>
          {table.isView && <span className="text-xs text-muted-foreground">view</span>}
        </button>
        <Tooltip text="Show the first 100 rows">
          <Button
            variant="ghost"
            size="icon"
            aria-label={`Show rows of ${table.name}`}
            aria-disabled={isRunning}
            className="-outline-offset-2 [&_svg]:size-3.5"
            onClick={isRunning ? undefined : preview}
          >
            <Play />
          </Button>
        </Tooltip>
      </div>
      {isOpen && <Columns table={table} catalog={catalog} />}
    </>
  );
}

function Columns({ table, catalog }: { table: TableInfo; catalog: Catalog }) {
  const columns = useQuery(`${table.oid}`, (signal) => listColumns(table.oid, catalog, signal));
  useCatalogChange(columns.reload);
  return (
    <Loadable state={columns} rows={2}>
      {(data) => (
        <ul aria-label={`Columns of ${table.name}`} className="mr-2 mb-1 ml-2.5 border-l pl-3.5 text-[13px]">
          {data.map((column) => (
            <li key={column.name} className="flex flex-wrap items-baseline justify-between gap-x-3 py-0.5">
              <span className="wrap-anywhere">
                {column.name}
                {column.isKey && (
                  <KeyRound role="img" aria-label="primary key" className="ml-1 inline size-3 text-warning" />
                )}
              </span>
              <span className="text-xs text-muted-foreground">
                {column.type}
                {column.isRequired && !column.isKey && ", not null"}
              </span>
            </li>
          ))}
        </ul>
      )}
    </Loadable>
  );
}
