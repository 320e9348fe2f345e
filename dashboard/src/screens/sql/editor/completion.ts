/** The SQL language for CodeMirror, with completion of keywords, tables and columns. */

import { type Completion, type CompletionContext, ifNotIn } from "@codemirror/autocomplete";
import { PostgreSQL, sql, type SQLNamespace } from "@codemirror/lang-sql";
import type { Extension } from "@codemirror/state";

import type { NamedTable, SqlName } from "@/screens/sql/database";

/** How far around the cursor the text is searched for the names of tables. */
const NEARBY_CHARS = 2000;
const WORD = /[\w$\u0080-\uffff]+/;
const NO_NAMES = ["String", "LineComment", "BlockComment", "QuotedIdentifier"];

export function sqlLanguage(tables: NamedTable[]): Extension {
  const columns = ifNotIn(NO_NAMES, (context) => completeColumns(context, tables));
  return [
    sql({ dialect: PostgreSQL, upperCaseKeywords: true, schema: namespaceOf(tables) }),
    PostgreSQL.language.data.of({ autocomplete: columns }),
  ];
}

function option({ name, quoted }: SqlName, type: string, detail: string): Completion {
  return { label: name, apply: quoted, type, detail, boost: 1 };
}

/** Offer each table below its schema, and also alone if it is on the search path. */
function namespaceOf(tables: NamedTable[]): SQLNamespace {
  const key = ({ name }: SqlName) => name.replaceAll(".", "\\."); // a bare dot would start another level
  const entry = (table: NamedTable): [string, SQLNamespace] => {
    const children = table.columns.map((column) => option(column, "property", "column"));
    return [key(table), { self: option(table, "type", "table"), children }];
  };
  const schemas = new Map(tables.map(({ schema }) => [schema.name, schema]));
  const qualified = [...schemas.values()].map((schema): [string, SQLNamespace] => {
    const children = Object.fromEntries(tables.filter((table) => table.schema.name === schema.name).map(entry));
    return [key(schema), { self: option(schema, "namespace", "schema"), children }];
  });
  return Object.fromEntries([...qualified, ...tables.filter((table) => table.isVisible).map(entry)]);
}

/** Offer the columns of the tables that the text names. The language itself offers columns only after a dot. */
function completeColumns(context: CompletionContext, tables: NamedTable[]) {
  const from = context.matchBefore(WORD)?.from ?? context.pos;
  if ((from === context.pos && !context.explicit) || context.state.sliceDoc(Math.max(0, from - 1), from) === ".")
    return null;
  const text = context.state.sliceDoc(Math.max(0, context.pos - NEARBY_CHARS), context.pos + NEARBY_CHARS);
  const words = new Set(text.toLowerCase().match(/[\p{L}\p{N}_$]+/gu));
  const named = tables.filter(({ name, quoted }) => words.has(name) || (quoted !== name && text.includes(quoted)));
  const options = named.flatMap((table) => table.columns.map((column) => option(column, "property", table.name)));
  return { from, options, validFor: WORD };
}
