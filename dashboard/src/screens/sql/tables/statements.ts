/** Builds the table browser's statements. Names are quoted, and values are parameters in PostgreSQL's text form. */

import { command } from "@/lib/command";
import { quoteIdentifier, type Target, targetFlags } from "@/screens/sql/text";

export const PAGE_ROWS = 100;
/** A longer value would not fit into a request. */
export const EDIT_CHARS_MAX = 1_000_000;
const COMMAND_CHARS_MAX = 400;
/** Wider rows are hashed in parts, because the built-in engine limits the fields of a record. */
const RECORD_FIELDS_MAX = 25;

/** The types whose text is always short and has one line. */
const SHORT_TYPES = /^(bool|int[248]|float[48]|oid|uuid|date|time(stamp)?(tz)?|interval|inet|cidr)$/;
/** The types that have no order, and so are sorted and compared as text. */
const UNORDERED_TYPES = /^_?(json|jsonpath|xml|point|line|lseg|box|path|polygon|circle)$/;

export interface Column {
  name: string;
  /** The name in pg_type, such as int8 or _text. For a domain, that of its base type. */
  type: string;
  /** As a definition spells it, such as character varying(20). */
  declaredType: string;
  isRequired: boolean;
  /** Whether the database computes the value and accepts no other. */
  isComputed: boolean;
  default: string | null;
}

export interface Table {
  schema: string;
  name: string;
  isView: boolean;
  columns: Column[];
  /** The columns of the primary key, in the order of its index. */
  key: Column[];
}

export interface Statement {
  sql: string;
  parameters: string[];
}

export const OPERATORS = ["=", "<>", "<", "<=", ">", ">=", "contains", "is null", "is not null"] as const;

export interface Filter {
  column: string;
  operator: (typeof OPERATORS)[number];
  value: string;
}

export interface Sort {
  column: string;
  isDescending: boolean;
}

export interface View {
  filters: Filter[];
  sort: Sort | undefined;
  offset: number;
}

export const DEFAULT = Symbol("DEFAULT");
export type NewValue = string | null | typeof DEFAULT;
/** New values by the name of their column. */
export type Changes = ReadonlyMap<string, NewValue>;

/** One version of a row: the values of its key, and a hash of all its values. */
export interface RowVersion {
  key: string[];
  hash: string;
}

export function isShort(column: Column): boolean {
  return SHORT_TYPES.test(column.type);
}

export function takesValue({ operator }: Pick<Filter, "operator">): boolean {
  return !operator.startsWith("is ");
}

export function nameOf(table: Pick<Table, "schema" | "name">): string {
  return `${quoteIdentifier(table.schema)}.${quoteIdentifier(table.name)}`;
}

/**
 * Select one page, and one more row to learn whether another page follows. Values other than the key's end after
 * `chars` characters. Without `chars` it is the plain statement to show as a command.
 */
export function selectPage(table: Table, view: View, chars?: number): Statement {
  return build((bind) => {
    const list = chars ? table.columns.map((column) => shortened(table, column, chars)).join(", ") : "*";
    const limit = `LIMIT ${PAGE_ROWS + (chars ? 1 : 0)}${view.offset ? ` OFFSET ${view.offset}` : ""}`;
    return `SELECT ${list} FROM ${nameOf(table)} t${where(table, view.filters, bind)}${orderBy(table, view.sort)} ${limit}`;
  });
}

/** Select every row that the filters match, in the view's order and with whole values. */
export function selectAll(table: Table, view: View): Statement {
  return build(
    (bind) => `SELECT * FROM ${nameOf(table)} t${where(table, view.filters, bind)}${orderBy(table, view.sort)}`,
  );
}

export function countRows(table: Table, filters: Filter[]): Statement {
  return build((bind) => `SELECT count(*) FROM ${nameOf(table)} t${where(table, filters, bind)}`);
}

/** Select a row's hash and its values. */
export function selectRow(table: Table, key: string[]): Statement {
  const list = table.columns.map((column) => shortened(table, column, EDIT_CHARS_MAX + 1)).join(", ");
  return build(
    (bind) => `SELECT ${hashOf(table)}, ${list} FROM ${nameOf(table)} t WHERE ${byKey(table, key, bind)} LIMIT 2`,
  );
}

export function insertRow(table: Table, changes: Changes): Statement {
  const given = [...changes].filter(([, value]) => value !== DEFAULT);
  return build((bind) => {
    if (given.length === 0) return `INSERT INTO ${nameOf(table)} DEFAULT VALUES`;
    const names = given.map(([name]) => quoteIdentifier(name)).join(", ");
    return `INSERT INTO ${nameOf(table)} (${names}) VALUES (${given.map(([, value]) => bind(value)).join(", ")})`;
  });
}

/** Set the changed columns, but only if the row is still this version. */
export function updateRow(table: Table, row: RowVersion, changes: Changes): Statement {
  return build((bind) => {
    const list = [...changes].map(([name, value]) => `${quoteIdentifier(name)} = ${bind(value)}`).join(", ");
    return `UPDATE ${nameOf(table)} t SET ${list || "…"} WHERE ${byVersion(table, row, bind)}`;
  });
}

export function deleteRow(table: Table, row: RowVersion): Statement {
  return build((bind) => `DELETE FROM ${nameOf(table)} t WHERE ${byVersion(table, row, bind)}`);
}

/** Make a column the primary key. A new one numbers the rows. */
export function addKey(table: Table, column: string, isNew: boolean): Statement {
  const name = quoteIdentifier(column);
  const added = isNew ? `COLUMN ${name} bigint GENERATED BY DEFAULT AS IDENTITY PRIMARY KEY` : `PRIMARY KEY (${name})`;
  return { sql: `ALTER TABLE ${nameOf(table)} ADD ${added}`, parameters: [] };
}

export function freeKeyName({ columns }: Table): string {
  const taken = new Set(columns.map((column) => column.name.toLowerCase()));
  let name = taken.has("id") ? "row_id" : "id";
  for (let number = 2; taken.has(name); number++) name = `row_id_${number}`;
  return name;
}

/** Build the CLI command for a statement. A long value is replaced by the word VALUE. */
export function statementCommand({ sql, parameters }: Statement, target: Target): string {
  const values = parameters.map((value) => (value.length > COMMAND_CHARS_MAX ? "VALUE" : value));
  const endOfFlags = values.some((value) => value.startsWith("-")) && "--";
  return command("db", "query", ...targetFlags(target), endOfFlags, sql, ...values);
}

type Bind = (value: NewValue) => string;

function build(write: (bind: Bind) => string): Statement {
  const parameters: string[] = [];
  const sql = write((value) =>
    value === DEFAULT ? "DEFAULT" : value === null ? "NULL" : `$${parameters.push(value)}`,
  );
  return { sql, parameters };
}

// The alias keeps ORDER BY from choosing a result column of the same name.
function reference(name: string): string {
  return `t.${quoteIdentifier(name)}`;
}

function shortened(table: Table, column: Column, chars: number): string {
  const value = reference(column.name);
  return isShort(column) || table.key.includes(column) ? value : `left(${value}::text, ${chars})`;
}

function comparable(table: Table, name: string): string {
  const type = table.columns.find((column) => column.name === name)?.type ?? "";
  return reference(name) + (UNORDERED_TYPES.test(type) ? "::text" : "");
}

function where(table: Table, filters: Filter[], bind: Bind): string {
  const conditions = filters.map(({ column, operator, value }) => {
    if (operator === "contains") return `strpos(lower(${reference(column)}::text), lower(${bind(value)}::text)) > 0`;
    if (!takesValue({ operator })) return `${reference(column)} ${operator.toUpperCase()}`;
    return `${comparable(table, column)} ${operator} ${bind(value)}`;
  });
  return conditions.length > 0 ? ` WHERE ${conditions.join(" AND ")}` : "";
}

/** Order by the chosen column, and then by the key. One direction for all lets the key's index serve. */
function orderBy(table: Table, sort: Sort | undefined): string {
  const names = new Set([...(sort ? [sort.column] : []), ...table.key.map((column) => column.name)]);
  const terms = [...names].map((name) => comparable(table, name) + (sort?.isDescending ? " DESC" : ""));
  return terms.length > 0 ? ` ORDER BY ${terms.join(", ")}` : "";
}

function hashOf({ columns }: Table): string {
  if (columns.length <= RECORD_FIELDS_MAX) return "md5(ROW(t.*)::text)";
  const records: string[] = [];
  for (let start = 0; start < columns.length; start += RECORD_FIELDS_MAX) {
    const fields = columns.slice(start, start + RECORD_FIELDS_MAX).map((column) => reference(column.name));
    records.push(`ROW(${fields.join(", ")})::text`);
  }
  return `md5(${records.join(" || ")})`;
}

function byKey(table: Table, key: string[], bind: Bind): string {
  if (table.key.length === 0) throw new Error(`the table ${table.name} has no primary key`);
  return table.key.map((column, at) => `${reference(column.name)} = ${bind(key[at] ?? null)}`).join(" AND ");
}

function byVersion(table: Table, row: RowVersion, bind: Bind): string {
  return `${byKey(table, row.key, bind)} AND ${hashOf(table)} = ${bind(row.hash)}`;
}
