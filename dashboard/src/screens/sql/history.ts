/** Recent queries and the editor's draft. They are kept in sessionStorage, so they survive a reload and end with the tab. */

import { hasPassword, type Target } from "@/screens/sql/text";

export const HISTORY_MAX = 20;
const SQL_CHARS_MAX = 20_000;
const DRAFT_CHARS_MAX = 500_000;
const STORAGE_KEY = "freecloud-sql-history";
const DRAFT_KEY = "freecloud-sql-draft";

export interface RecentQuery extends Target {
  sql: string;
}

/** Put a query first, unless it is blank, very long or sets a password. */
export function withQuery(history: RecentQuery[], query: RecentQuery): RecentQuery[] {
  const sql = query.sql.trim();
  if (!sql || sql.length > SQL_CHARS_MAX || hasPassword(sql)) return history;
  const others = history.filter(
    (each) => each.sql !== sql || each.database !== query.database || each.role !== query.role,
  );
  return [{ ...query, sql }, ...others].slice(0, HISTORY_MAX);
}

export function loadHistory(): RecentQuery[] {
  try {
    const stored = JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "[]") as RecentQuery[];
    return stored.filter((each) => typeof each.sql === "string" && typeof each.database === "string");
  } catch (error) {
    console.warn("The recent queries could not be read.", error);
    return [];
  }
}

export function loadDraft(): RecentQuery | undefined {
  try {
    const stored = JSON.parse(sessionStorage.getItem(DRAFT_KEY) ?? "{}") as RecentQuery;
    return typeof stored.sql === "string" && typeof stored.database === "string" ? stored : undefined;
  } catch (error) {
    console.warn("The draft of a query could not be read.", error);
    return undefined;
  }
}

/** Store the database and the role, and the text unless it is huge or sets a password. */
export function saveDraft({ sql, database, role }: RecentQuery): void {
  const isKept = sql.length <= DRAFT_CHARS_MAX && !hasPassword(sql);
  try {
    sessionStorage.setItem(DRAFT_KEY, JSON.stringify({ sql: isKept ? sql : "", database, role }));
  } catch (error) {
    console.warn("The draft of a query could not be stored, and will be lost on a reload.", error);
  }
}

export function saveHistory(history: RecentQuery[]): void {
  try {
    sessionStorage.setItem(STORAGE_KEY, JSON.stringify(history));
  } catch (error) {
    console.warn("The recent queries could not be stored, and will be lost on a reload.", error);
  }
}
