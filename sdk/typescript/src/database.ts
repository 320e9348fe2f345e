/** SQL over HTTP. */

import { streamCut, usage } from "./errorTree.js";
import type { Call, CallOptions, Reply } from "./exchange.js";
import { type Mesh, WORK_TIMEOUT_MS } from "./mesh.js";
import { parsePart, type Part, type Texts } from "./parts.js";
import type { QueryColumn } from "./schema.js";
import { decoderOf, encodeParameter } from "./values.js";

const NOTICES_MAX = 1000;

export type Row = Record<string, unknown>;

export interface DatabaseOptions extends CallOptions {
  database?: string;
  role?: string;
  /** Let the node refuse writes, so that the statement can be repeated at another node. */
  readOnly?: boolean;
}

export interface Result<R = Row> {
  /** A repeated name gets a number, as in `id` and `id_2`. */
  columns: QueryColumn[];
  rows: R[];
  /** The command tag, such as `UPDATE 3`. */
  tag: string;
  /** The number of rows that were returned or changed, if the tag has one. */
  count?: number;
  notices: string[];
}

export class Database {
  readonly #mesh: Mesh;
  readonly #options: DatabaseOptions;

  constructor(mesh: Mesh, options: DatabaseOptions = {}) {
    this.#mesh = mesh;
    this.#options = options;
  }

  /** Return a handle whose statements use these options. */
  with(options: DatabaseOptions): Database {
    return new Database(this.#mesh, { ...this.#options, ...options });
  }

  /**
   * Run a statement and return all of its rows, up to 64 MiB.
   *
   * Without parameters and `readOnly`, `sql` may hold several statements; the result is that of the last.
   */
  async query<R = Row>(sql: string, ...parameters: unknown[]): Promise<Result<R>> {
    return this.#mesh.call(this.#callOf(sql, parameters.length ? parameters : undefined), async (reply) => {
      const reader = new PartReader<R>(reply.bounded());
      let rows: R[] = [];
      for (let part; (part = await reader.next());) {
        if (part.isFirst) rows = [];
        for (const values of part.rows) rows.push(reader.rowOf(values));
      }
      const { columns, notices, tag = "" } = reader;
      const count = / (\d+)$/.exec(tag)?.[1];
      return { columns, rows, tag, count: count === undefined ? undefined : Number(count), notices };
    });
  }

  /**
   * Start one query, and return its rows as they arrive. Iterate over them, or close the stream.
   *
   * It is read-only, because a write would be rolled back silently if its rows were not read.
   */
  async stream<R = Row>(sql: string, ...parameters: unknown[]): Promise<RowStream<R>> {
    const call = this.with({ readOnly: true }).#callOf(sql, parameters);
    return this.#mesh.call(call, async (reply) => {
      const reader = new PartReader<R>(reply);
      const first = await reader.next();
      if (reader.tag !== undefined) await reader.next(); // releases the connection
      return new RowStream(reader, first?.rows ?? []);
    });
  }

  #callOf(sql: string, values: unknown[] | undefined): Call {
    const { database, role, readOnly = false, signal, timeoutMs = WORK_TIMEOUT_MS } = this.#options;
    const parameters = values?.map(encodeParameter);
    const types = values?.map((value) => (Array.isArray(value) ? "array" : null));
    const parameter_types = types?.includes("array") ? types : undefined;
    const body = { sql, parameters, parameter_types, database, role, as_text: true, read_only: readOnly };
    return { method: "POST", path: "/v1/db/query", body, isRead: readOnly, signal, timeoutMs };
  }
}

/** The rows of a running query. Leaving the loop early cancels the query. */
export class RowStream<R = Row> implements AsyncIterable<R> {
  readonly #reader: PartReader<R>;
  #first: Iterable<Texts> | undefined;

  constructor(reader: PartReader<R>, first: Iterable<Texts>) {
    this.#reader = reader;
    this.#first = first;
  }

  get columns(): QueryColumn[] {
    return this.#reader.columns;
  }

  /** The command tag, once the statement has finished. */
  get tag(): string | undefined {
    return this.#reader.tag;
  }

  get notices(): string[] {
    return this.#reader.notices;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<R> {
    let rows = this.#first;
    if (!rows) throw usage("the rows of a stream can be read only once");
    this.#first = undefined;
    try {
      for (; rows; rows = (await this.#reader.next())?.rows)
        for (const values of rows) yield this.#reader.rowOf(values);
    } finally {
      this.close();
    }
  }

  close(): void {
    this.#first = undefined;
    this.#reader.reply.close();
  }
}

/** Decodes the parts of a result. A statement's first part has its columns, and its last part its tag. */
class PartReader<R> {
  columns: QueryColumn[] = [];
  notices: string[] = [];
  tag: string | undefined;
  private readonly lines: AsyncGenerator<Part, void>;
  private decoders: ((text: string) => unknown)[] = [];
  private template: Row = {};
  private isOpen = false;

  constructor(readonly reply: Reply) {
    this.lines = reply.lines(parsePart);
  }

  async next(): Promise<{ rows: Iterable<Texts>; isFirst: boolean } | undefined> {
    const { value: part } = await this.lines.next();
    if (!part && this.tag === undefined) throw streamCut("the result ended before its statement did");
    if (!part) return undefined;
    const isFirst = !this.isOpen;
    // COPY TO STDOUT has one text for each row, and no columns.
    if (isFirst) this.describe(part.columns ?? (part.hasRows ? [{ name: "line", type: "text" }] : []));
    this.isOpen = part.tag === null;
    this.tag = part.tag ?? undefined;
    this.notices = [...this.notices, ...part.notices].slice(-NOTICES_MAX);
    return { rows: part.rows, isFirst };
  }

  private describe(columns: QueryColumn[]): void {
    const [given, used] = [new Set(columns.map((column) => column.name)), new Set<string>()];
    this.columns = columns.map((column) => {
      let name = column.name;
      for (let number = 2; used.has(name) || (number > 2 && given.has(name));) name = `${column.name}_${number++}`;
      used.add(name);
      return { ...column, name };
    });
    this.decoders = columns.map((column) => decoderOf(column.type));
    // In a copy of this object, even a column named __proto__ is an ordinary property.
    this.template = Object.fromEntries(this.columns.map((column) => [column.name, null]));
  }

  /** Decode a row when it is needed. */
  rowOf(values: Texts): R {
    const row = { ...this.template };
    this.columns.forEach(({ name }, index) => {
      const text = values[index];
      if (typeof text === "string") row[name] = this.decoders[index]?.(text);
    });
    return row as R;
  }
}
