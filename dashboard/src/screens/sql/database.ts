/** Calls to the SQL database: the user's statements, and the catalog queries behind the table list. */

import { api, lines } from "@/api/client";
import { localError } from "@/api/errors";
import type { Row } from "@/screens/sql/results";
import type { Statement } from "@/screens/sql/tables/statements";
import { DEFAULT_DATABASE, type Target } from "@/screens/sql/text";
import type { QueryResult } from "@sdk/schema";

export const TABLES_MAX = 5000;
const COMPLETED_COLUMNS_MAX = 20_000;
const USER_TABLES = `n.nspname !~ '^pg_' AND n.nspname <> 'information_schema' AND c.relkind IN ('r', 'p', 'v', 'm')`;

export interface TableInfo {
  oid: number;
  schema: string;
  name: string;
  isView: boolean;
}

export interface ColumnInfo {
  name: string;
  type: string;
  isRequired: boolean;
  isKey: boolean;
}

export interface SqlName {
  name: string;
  /** In double quotes if SQL needs them. */
  quoted: string;
}

export interface NamedTable extends SqlName {
  schema: SqlName;
  /** Whether the search path finds it without its schema. */
  isVisible: boolean;
  columns: SqlName[];
}

/** Where to read the catalog. Without a quorum, only the node's local copy can be read. */
export interface Catalog extends Target {
  isLocal: boolean;
}

export function execute(
  sql: string,
  { database, role }: Target,
  signal?: AbortSignal,
  parameters?: string[],
): AsyncGenerator<QueryResult> {
  const body = { sql, database, role, parameters, as_text: true };
  return lines<QueryResult>(api.POST("/v1/db/query", { body, signal, parseAs: "stream" }));
}

/** Run one statement whose result is small, and return its rows and its command tag. */
export async function runStatement({ sql, parameters }: Statement, target: Target, signal?: AbortSignal) {
  const parts: QueryResult[] = [];
  for await (const part of execute(sql, target, signal, parameters)) parts.push(part);
  const tag = parts.at(-1)?.tag;
  if (!tag) throw localError("interrupted", "the response ended early", { detail: "a change may have been made" });
  return { rows: parts.flatMap((part) => part.rows as Row[]), tag };
}

async function select<T extends string[]>(sql: string, catalog: Catalog, signal: AbortSignal): Promise<T[]> {
  const text = catalog.isLocal ? `SET freecloud.read_level = 'local'; ${sql}` : sql;
  const parts: T[][] = [];
  for await (const part of execute(text, catalog, signal)) parts.push(part.rows as T[]);
  return parts.flat();
}

export async function listDatabases(isLocal: boolean, signal: AbortSignal): Promise<string[]> {
  const sql = "SELECT datname FROM pg_catalog.pg_database WHERE datallowconn AND NOT datistemplate ORDER BY 1";
  return (await select<[string]>(sql, { database: DEFAULT_DATABASE, isLocal }, signal)).map(([name]) => name);
}

/** Return the condition for the tables to list. An app's role gets those that it can read. */
function tablesOf({ role }: Target): string {
  const isReadable = `pg_catalog.has_schema_privilege(n.oid, 'USAGE') AND pg_catalog.has_table_privilege(c.oid, 'SELECT')`;
  return role ? `${USER_TABLES} AND ${isReadable}` : USER_TABLES;
}

export async function listTables(catalog: Catalog, signal: AbortSignal): Promise<TableInfo[]> {
  const sql = `
    SELECT c.oid, n.nspname, c.relname, c.relkind
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE ${tablesOf(catalog)}
    ORDER BY n.nspname <> 'public', n.nspname, c.relname LIMIT ${TABLES_MAX}`;
  const rows = await select<[string, string, string, string]>(sql, catalog, signal);
  return rows.map(([oid, schema, name, kind]) => ({
    oid: Number(oid),
    schema,
    name,
    isView: kind === "v" || kind === "m",
  }));
}

export async function listColumns(oid: number, catalog: Catalog, signal: AbortSignal): Promise<ColumnInfo[]> {
  const sql = `
    SELECT a.attname, pg_catalog.format_type(a.atttypid, a.atttypmod), a.attnotnull, a.attnum = ANY (k.conkey)
    FROM pg_catalog.pg_attribute a LEFT JOIN pg_catalog.pg_constraint k ON k.conrelid = a.attrelid AND k.contype = 'p'
    WHERE a.attrelid = ${oid} AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum`;
  const rows = await select<[string, string, string, string]>(sql, catalog, signal);
  return rows.map(([name, type, notNull, key]) => ({ name, type, isRequired: notNull === "t", isKey: key === "t" }));
}

/** List the tables with their columns, for completion. */
export async function listNames(catalog: Catalog, signal: AbortSignal): Promise<NamedTable[]> {
  const sql = `
    SELECT n.nspname, quote_ident(n.nspname), c.relname, quote_ident(c.relname), a.attname, quote_ident(a.attname),
      pg_catalog.pg_table_is_visible(c.oid), c.oid
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
      JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid
    WHERE ${tablesOf(catalog)} AND a.attnum > 0 AND NOT a.attisdropped
    ORDER BY c.oid, a.attnum LIMIT ${COMPLETED_COLUMNS_MAX}`;
  const tables = new Map<string, NamedTable>();
  for (const row of await select<[string, string, string, string, string, string, string, string]>(
    sql,
    catalog,
    signal,
  )) {
    const [schemaName, quotedSchema, name, quoted, column, quotedColumn, visible, oid] = row;
    const schema = { name: schemaName, quoted: quotedSchema };
    const table = tables.get(oid) ?? { schema, name, quoted, isVisible: visible === "t", columns: [] };
    table.columns.push({ name: column, quoted: quotedColumn });
    tables.set(oid, table);
  }
  return [...tables.values()];
}
