/** Calls to the SQL database: the user's statements, and the catalog queries behind the table list. */

import { api, lines } from "@/api/client";
import type { QueryResult } from "@/api/schema";
import { DEFAULT_DATABASE } from "@/screens/sql/text";

export const TABLES_MAX = 5000;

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

/** Where to read the catalog. Without a quorum, only the node's local copy can be read. */
export interface Catalog {
  database: string;
  isLocal: boolean;
}

export function execute(sql: string, database: string, signal: AbortSignal): AsyncGenerator<QueryResult> {
  const body = { sql, database, as_text: true };
  return lines<QueryResult>(api.POST("/v1/db/query", { body, signal, parseAs: "stream" }));
}

async function select<T extends string[]>(sql: string, catalog: Catalog, signal: AbortSignal): Promise<T[]> {
  const text = catalog.isLocal ? `SET freecloud.read_level = 'local'; ${sql}` : sql;
  const parts: T[][] = [];
  for await (const part of execute(text, catalog.database, signal)) parts.push(part.rows as T[]);
  return parts.flat();
}

export async function listDatabases(isLocal: boolean, signal: AbortSignal): Promise<string[]> {
  const sql = "SELECT datname FROM pg_catalog.pg_database WHERE datallowconn AND NOT datistemplate ORDER BY 1";
  return (await select<[string]>(sql, { database: DEFAULT_DATABASE, isLocal }, signal)).map(([name]) => name);
}

export async function listTables(catalog: Catalog, signal: AbortSignal): Promise<TableInfo[]> {
  const sql = `
    SELECT c.oid, n.nspname, c.relname, c.relkind
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
    WHERE n.nspname !~ '^pg_' AND n.nspname <> 'information_schema' AND c.relkind IN ('r', 'p', 'v', 'm')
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
