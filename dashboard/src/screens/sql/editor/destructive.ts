/** Finds the statements that the page asks about before it runs them. */

export interface Destructive {
  kind: "DROP" | "DROP COLUMN" | "TRUNCATE" | "DELETE without WHERE" | "UPDATE without WHERE";
  /** The start of the statement, on one line. */
  excerpt: string;
}

interface Token {
  /** A word in upper case, one punctuation character, or a quote for any string or quoted name. */
  text: string;
  start: number;
  end: number;
}

const EXCERPT_CHARS = 160;
const WORD = /[\w\u0080-\uffff][\w$\u0080-\uffff]*/y;
const DOLLAR_TAG = /\$(?:[A-Za-z_\u0080-\uffff][\w\u0080-\uffff]*)?\$/y;
const SKIPPED = /[ \t\r\n\f\v]+|--[^\r\n]*/y;
const CONTINUATION = /[ \t\f]*[\r\n]\s*'/y;
/** A table with its schema and alias, and then SET. Locks, triggers, grants and upserts name no table there. */
const UPDATE_TARGET = /^(ONLY )?(\( )?\S+( \. \S+){0,2}( \)| \*)?(( AS)? \S+)? SET /;
const UPDATE_TARGET_WORDS = 12;
/** In PL/pgSQL, a statement also starts after one of these. */
const BLOCK_WORDS = new Set(["BEGIN", "THEN", "ELSE", "LOOP"]);
/** What ALTER can drop without losing values. */
const NOT_COLUMNS = new Set(["CONSTRAINT", "DEFAULT", "NOT"]);
const COLUMN_PROPERTIES = new Set(["IDENTITY", "EXPRESSION"]);

/** List each DROP, TRUNCATE, and DELETE or UPDATE without WHERE. It looks into DO blocks, not functions or EXECUTE. */
export function findDestructive(sql: string, isBlock = false): Destructive[] {
  return statementsOf(sql).flatMap((tokens) => {
    const words = tokens.map((token) => token.text);
    if (words[0] === "DO") {
      const bodies = tokens.filter((token) => token.text === "'").map((token) => bodyOf(sql, token));
      return isBlock ? [] : bodies.flatMap((body) => findDestructive(body, true));
    }
    const starts = words.flatMap((_, at) => (at === 0 || (isBlock && BLOCK_WORDS.has(words[at - 1] ?? "")) ? at : []));
    for (const at of starts.reverse()) {
      const kind = kindOf(words.slice(at));
      if (!kind) continue;
      const text = sql.slice(tokens[at]?.start, tokens.at(-1)?.end).replace(/\s+/g, " ");
      return [{ kind, excerpt: text.length > EXCERPT_CHARS ? `${text.slice(0, EXCERPT_CHARS)}…` : text }];
    }
    return [];
  });
}

function kindOf(words: string[]): Destructive["kind"] | undefined {
  const [first] = words;
  if (first === "DROP" || first === "TRUNCATE") return first;
  if (first === "ALTER" && words.some((_, at) => dropsColumn(words, at))) return "DROP COLUMN";
  if (first === "EXPLAIN" && !words.includes("ANALYZE") && !words.includes("ANALYSE")) return undefined;
  if (words.some((_, at) => deletesAll(words, at))) return "DELETE without WHERE";
  return words.some((_, at) => updatesAll(words, at)) ? "UPDATE without WHERE" : undefined;
}

function dropsColumn(words: string[], at: number): boolean {
  if (words[at] !== "DROP" || words[1] !== "TABLE" || NOT_COLUMNS.has(words[at + 1] ?? "")) return false;
  // "DROP identity" drops a column of that name, unless it follows "ALTER [COLUMN] name".
  const isProperty = at > 3 && ["ALTER", "COLUMN"].includes(words[at - 2] ?? "");
  return !(isProperty && COLUMN_PROPERTIES.has(words[at + 1] ?? ""));
}

function deletesAll(words: string[], at: number): boolean {
  if (words[at] !== "DELETE" || words[at + 1] !== "FROM") return false;
  if (["SELECT", ",", "."].includes(words[at - 1] ?? "")) return false; // a column named delete
  return lacksWhere(words, at + 2);
}

function updatesAll(words: string[], at: number): boolean {
  if (words[at] !== "UPDATE") return false;
  return UPDATE_TARGET.test(words.slice(at + 1, at + 1 + UPDATE_TARGET_WORDS).join(" ")) && lacksWhere(words, at + 1);
}

/** Return whether the statement that continues at `from` ends without a WHERE of its own. */
function lacksWhere(words: string[], from: number): boolean {
  let depth = 0;
  for (let next = from; next < words.length && depth >= 0; next++) {
    const word = words[next];
    if (word === "(") depth += 1;
    else if (word === ")") depth -= 1;
    else if (depth === 0 && words[next - 1] !== "." && (word === "WHERE" || word === "RETURNING")) {
      return word === "RETURNING";
    }
  }
  return true;
}

function bodyOf(sql: string, { start, end }: Token): string {
  const tag = matchAt(DOLLAR_TAG, sql, start);
  if (tag) return sql.slice(start + tag.length, end - tag.length);
  return sql.slice(sql.indexOf("'", start) + 1, end - 1).replaceAll("''", "'");
}

/** Split SQL into statements, and those into tokens. Source: PostgreSQL 15, section 4.1 (lexical structure). */
function statementsOf(sql: string): Token[][] {
  const statements: Token[][] = [[]];
  for (let start = 0; start < sql.length;) {
    const [text, end] = readToken(sql, start);
    if (text === ";") statements.push([]);
    else if (text) statements.at(-1)?.push({ text, start, end });
    start = end;
  }
  return statements;
}

/** Return the token's text, which is empty for space and comments, and its end. */
function readToken(sql: string, at: number): [text: string, end: number] {
  const char = sql.charAt(at);
  const skipped = matchAt(SKIPPED, sql, at);
  if (skipped) return ["", at + skipped.length];
  if (sql.startsWith("/*", at)) return ["", endOfComment(sql, at)];
  if (char === "'" || char === '"') return [char, endOfQuoted(sql, at, false)];
  if (char.toUpperCase() === "E" && sql[at + 1] === "'") return ["'", endOfQuoted(sql, at + 1, true)];
  const tag = matchAt(DOLLAR_TAG, sql, at);
  if (tag) {
    const closing = sql.indexOf(tag, at + tag.length);
    return ["'", closing < 0 ? sql.length : closing + tag.length];
  }
  const word = matchAt(WORD, sql, at) ?? char;
  return [word.toUpperCase(), at + word.length];
}

function endOfComment(sql: string, start: number): number {
  let depth = 0;
  for (let at = start; at < sql.length; at++) {
    const change = sql.startsWith("/*", at) ? 1 : sql.startsWith("*/", at) ? -1 : 0;
    if (!change) continue;
    at += 1;
    depth += change;
    if (depth === 0) return at + 1;
  }
  return sql.length;
}

function endOfQuoted(sql: string, start: number, hasEscapes: boolean): number {
  const quote = sql[start];
  for (let at = start + 1; at < sql.length; at++) {
    if (hasEscapes && sql[at] === "\\") at += 1;
    else if (sql[at] === quote) {
      const more = sql[at + 1] === quote ? quote : hasEscapes && matchAt(CONTINUATION, sql, at + 1);
      if (!more) return at + 1;
      at += more.length;
    }
  }
  return sql.length;
}

function matchAt(pattern: RegExp, text: string, at: number): string | undefined {
  pattern.lastIndex = at;
  return pattern.exec(text)?.[0];
}
