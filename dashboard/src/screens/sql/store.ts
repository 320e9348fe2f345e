/** The SQL screen's state. It lives outside the screen, so the text and a running query survive a change of screen. */

import { create } from "zustand";
import { useShallow } from "zustand/react/shallow";

import { type ApiError, asApiError } from "@/api/errors";
import { execute } from "@/screens/sql/database";
import { loadDraft, loadHistory, type RecentQuery, saveDraft, saveHistory, withQuery } from "@/screens/sql/history";
import { Collector, type StatementResult } from "@/screens/sql/results";
import { DEFAULT_DATABASE, type Target } from "@/screens/sql/text";
import { onScopeLost } from "@/session/session";

const REDRAW_MS = 200;

export interface Run extends Target {
  id: number;
  /** The editor's text at the start. `sql` is all of it or the selected part, and begins at the index `start`. */
  text: string;
  start: number;
  sql: string;
  state: "running" | "done" | "failed" | "cancelled";
  results: StatementResult[];
  lastCommit: number;
  elapsedMs: number;
  error?: ApiError;
}

interface SqlState {
  text: string;
  database: string;
  role: string | undefined;
  run: Run | undefined;
  history: RecentQuery[];
  /** Rises after each run that may have changed the tables. */
  catalogVersion: number;
}

const INITIAL: SqlState = {
  text: "",
  database: DEFAULT_DATABASE,
  role: undefined,
  run: undefined,
  history: [],
  catalogVersion: 0,
};

export const useSql = create<SqlState>(() => {
  const { sql, database, role } = loadDraft() ?? { sql: "", database: DEFAULT_DATABASE };
  return { ...INITIAL, text: sql, database, role, history: loadHistory() };
});

useSql.subscribe(({ text, database, role }, before) => {
  const hasChanged = text !== before.text || database !== before.database || role !== before.role;
  if (hasChanged) saveDraft({ sql: text, database, role });
});

export function useTarget(): Target {
  return useSql(useShallow(({ database, role }) => ({ database, role })));
}

export function setTarget({ database, role }: Target): void {
  useSql.setState({ database, role });
}

/** Reload everything that shows tables. */
export function refreshCatalog(): void {
  useSql.setState((state) => ({ catalogVersion: state.catalogVersion + 1 }));
}

let controller: AbortController | undefined;
let lastId = 0;

/** Run the editor's text, or the selected part of it. Does nothing while another run is in progress. */
export async function runQuery(start = 0, end = start): Promise<void> {
  const { text, database, role, run: previous } = useSql.getState();
  const sql = end > start ? text.slice(start, end) : text;
  if (previous?.state === "running" || !sql.trim()) return;
  const { signal } = (controller = new AbortController());
  const collector = new Collector();
  const startedAt = performance.now();
  const fixed = { id: ++lastId, text, start: end > start ? start : 0, sql, database, role };
  const show = (state: Run["state"], error?: ApiError) => {
    if (fixed.id !== lastId) return;
    const { lastCommit } = collector;
    const elapsedMs = performance.now() - startedAt;
    useSql.setState({
      run: { ...fixed, state, error, elapsedMs, lastCommit, results: collector.snapshot() },
    });
  };
  remember({ sql, database, role });
  show("running");
  const timer = setInterval(() => show("running"), REDRAW_MS);
  try {
    // Rows beyond the bound are read and counted. To hang up instead would roll back the run's changes.
    for await (const part of execute(sql, { database, role }, signal)) collector.add(part);
    show("done");
  } catch (error) {
    if (signal.aborted) show("cancelled");
    else show("failed", asApiError(error));
  } finally {
    clearInterval(timer);
  }
  if (collector.hasChanges) refreshCatalog();
}

/** Close the request, which makes the node cancel the statement. */
export function cancelQuery(): void {
  controller?.abort();
}

/** Replace the editor's text. Text that was never run goes to the recent queries, so that it is not lost. */
export function openQuery({ sql, database, role }: RecentQuery): void {
  const state = useSql.getState();
  if (!state.history.some((each) => each.sql === state.text.trim())) {
    remember({ sql: state.text, database: state.database, role: state.role });
  }
  useSql.setState({ text: sql, database, role });
}

export function clearHistory(): void {
  setHistory([]);
}

function remember(query: RecentQuery): void {
  setHistory(withQuery(useSql.getState().history, query));
}

function setHistory(history: RecentQuery[]): void {
  useSql.setState({ history });
  saveHistory(history);
}

// The next person to sign in at this tab must not see these queries or their rows.
onScopeLost("data", () => {
  lastId += 1;
  cancelQuery();
  clearHistory();
  useSql.setState(INITIAL);
});
