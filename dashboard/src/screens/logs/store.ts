/** The lines that a log viewer holds. */

import { plural } from "@/lib/format";
import type { LogBatch } from "@/live/topics";
import { plainText } from "@/screens/logs/ansi";
import type { LogLine } from "@sdk/schema";

export const LINES_MAX = 20_000;
/** A line can have 16 KiB, so the number of lines alone does not bound the memory well. */
export const CHARACTERS_MAX = 16_000_000;
const SOURCES_MAX = 2000;

export interface Row {
  /** Rises with each row and is never reused. */
  id: number;
  /** Null for a notice about missing lines. */
  line: LogLine | null;
  /** The line without escape sequences, or the notice. */
  text: string;
}

export interface Logs {
  rows: readonly Row[];
  /** The number of lines that the node dropped. */
  dropped: number;
  /** The number of rows that made room for newer ones. */
  evicted: number;
  /** The ids of the replicas and runs that have written lines. */
  replicas: readonly string[];
}

/** The newest lines of one replica. Lines have no ids and times are whole seconds, so equal lines are counted. */
interface Position {
  at: string;
  counts: Map<string, number>;
}

/** Collects batches. After a reconnect it keeps its rows and skips the lines that the new node repeats. */
export class LogStore {
  private logs: Logs = { rows: [], dropped: 0, evicted: 0, replicas: [] };
  private positions = new Map<string, Position>();
  /** For each replica that has sent nothing new since the reconnect, the lines that it may still repeat. */
  private repeats = new Map<string, Position>();
  private mayHaveGap = false;
  private characters = 0;
  private lastId = 0;

  /** Add a batch and return the new state. Earlier states are not changed. */
  add(batch: LogBatch): Logs {
    const added: Row[] = [];
    const append = (line: LogLine | null, text: string) => added.push({ id: ++this.lastId, line, text });
    if (batch.reset) {
      this.repeats = structuredClone(this.positions);
      this.mayHaveGap = this.positions.size > 0;
    }
    if (batch.dropped > 0) {
      append(null, `${plural(batch.dropped, "line")} dropped here, because the app wrote faster than this page read`);
    }
    for (const line of batch.lines) {
      const isNew = this.isNew(line);
      if (this.mayHaveGap && line.replica !== null) {
        if (isNew) append(null, "Reconnected here. Lines written while the connection was down may be missing");
        this.mayHaveGap = false;
      }
      if (isNew) append(line, plainText(line.text));
    }

    const rows = this.logs.rows.concat(added);
    const excess = this.countExcess(rows, added);
    this.logs = {
      rows: excess ? rows.slice(excess) : rows,
      dropped: this.logs.dropped + batch.dropped,
      evicted: this.logs.evicted + excess,
      replicas: [...this.positions.keys()],
    };
    return this.logs;
  }

  private isNew({ replica, at, stream, text }: LogLine): boolean {
    if (replica === null) return true;
    const content = `${stream} ${text}`;
    const repeats = this.repeats.get(replica);
    if (repeats) {
      if (at < repeats.at) return false;
      const left = at === repeats.at ? (repeats.counts.get(content) ?? 0) : 0;
      repeats.counts.set(content, left - 1);
      if (left > 0) return false;
      if (at > repeats.at) this.repeats.delete(replica);
    }

    let position = this.positions.get(replica);
    if (position?.at !== at) {
      position = { at, counts: new Map() };
      this.positions.delete(replica);
      this.positions.set(replica, position);
      if (this.positions.size > SOURCES_MAX) this.positions.delete(this.positions.keys().next().value ?? "");
    }
    position.counts.set(content, (position.counts.get(content) ?? 0) + 1);
    return true;
  }

  private countExcess(rows: Row[], added: Row[]): number {
    for (const row of added) this.characters += sizeOf(row);
    let excess = 0;
    for (const row of rows) {
      if (rows.length - excess <= LINES_MAX && this.characters <= CHARACTERS_MAX) break;
      this.characters -= sizeOf(row);
      excess += 1;
    }
    return excess;
  }
}

function sizeOf(row: Row): number {
  return (row.line ?? row).text.length;
}

export interface Filter {
  text: string;
  stream: string;
}

/** Return a pattern that finds the text literally, in any case. Splitting by it keeps the matches. */
export function patternOf(text: string): RegExp | undefined {
  return text ? new RegExp(`(${RegExp.escape(text)})`, "i") : undefined;
}

/** Return the matching rows. Notices stay between them, because a missing line might have matched. */
export function filterRows(rows: readonly Row[], { text, stream }: Filter): readonly Row[] {
  if (!text && !stream) return rows;
  const pattern = patternOf(text);
  const found = rows.filter(
    (row) => !row.line || ((!stream || row.line.stream === stream) && (!pattern || pattern.test(row.text))),
  );
  return found.some((row) => row.line) ? found : [];
}

/** Write rows in the format of `freecloud apps logs`. */
export function logFile(rows: readonly Row[]): string {
  return rows
    .map(({ line, text }) => (line ? `${line.at} ${line.replica ?? line.node} ${text}\n` : `[${text}]\n`))
    .join("");
}
