/**
 * Parsing of a line of a SQL result whose values are all texts or null.
 *
 * `JSON.parse` interns short strings, so a million distinct numbers would grow V8's heap by about 40 MB.
 */

import type { QueryResult } from "./schema.js";

const ROWS_START = /"rows":\s*\[/;
const INTERNED_LENGTH_MAX = 10;
const [QUOTE, OPEN, BACKSLASH, CLOSE] = [0x22, 0x5b, 0x5c, 0x5d];

export type Texts = (string | null)[];
export type Part = Omit<QueryResult, "rows"> & { rows: Iterable<Texts>; hasRows: boolean };

/** Parse a line, except for its rows, which are parsed as they are read. */
export function parsePart(line: string): unknown {
  const found = ROWS_START.exec(line);
  if (!found) return JSON.parse(line);
  const start = found.index + found[0].length - 1;
  const end = endOfArray(line, start);
  const rest = JSON.parse(`${line.slice(0, start)}[]${line.slice(end)}`) as QueryResult;
  return { ...rest, rows: rowsOf(line, start, end), hasRows: line.lastIndexOf("[", end - 1) > start } satisfies Part;
}

function* rowsOf(line: string, start: number, end: number): Generator<Texts> {
  let row: Texts = [];
  for (let at = start + 1; at < end - 1; at += 1) {
    const char = line[at];
    if (char === "[") row = [];
    else if (char === "]") yield row;
    else if (char === "n") row.push(null);
    else if (char === '"') {
      const first = at;
      for (at += 1; line[at] !== '"'; at += 1) if (line[at] === "\\") at += 1;
      const text = line.slice(first + 1, at);
      // A longer slice would keep the whole line in memory.
      const isPlain = text.length <= INTERNED_LENGTH_MAX && !text.includes("\\");
      row.push(isPlain ? text : (JSON.parse(line.slice(first, at + 1)) as string));
    }
  }
}

/** Return the position after the array that starts at `start`. */
function endOfArray(line: string, start: number): number {
  for (let at = start, depth = 0, isInString = false; at < line.length; at += 1) {
    const char = line.charCodeAt(at);
    if (char === BACKSLASH) at += 1;
    else if (char === QUOTE) isInString = !isInString;
    else if (!isInString && char === OPEN) depth += 1;
    else if (!isInString && char === CLOSE && --depth === 0) return at + 1;
  }
  throw new SyntaxError("an array has no end");
}
