import { beforeEach, expect, test, vi } from "vitest";

import { localError } from "@/api/errors";
import { execute } from "@/screens/sql/database";
import { HISTORY_MAX, loadDraft, loadHistory } from "@/screens/sql/history";
import { cancelQuery, openQuery, runQuery, setTarget, useSql } from "@/screens/sql/store";
import { useSession } from "@/session/session";
import type { QueryResult } from "@sdk/schema";

vi.mock("@/screens/sql/database", () => ({ execute: vi.fn() }));

/** Make the database's double finish these statements, and then succeed, fail or wait to be cancelled. */
function respond(tags: string[], ending?: Error | "wait") {
  vi.mocked(execute).mockImplementation(async function* (_sql, _target, signal = new AbortController().signal) {
    for (const tag of tags) yield { columns: null, rows: [], tag, notices: [] } satisfies QueryResult;
    if (ending === "wait" && !signal.aborted) await new Promise((resolve) => signal.addEventListener("abort", resolve));
    signal.throwIfAborted();
    if (ending instanceof Error) throw ending;
  });
}

function run(text: string, start?: number, end?: number) {
  useSql.setState({ text });
  return runQuery(start, end);
}

beforeEach(() => {
  vi.mocked(execute).mockClear();
  useSession.setState({ phase: "signed-out" });
  useSession.setState({ phase: "signed-in" });
});

test("a selection runs alone, and a bare cursor runs everything", async () => {
  respond(["SET"]);
  await run("one; two", 5, 8);
  expect(useSql.getState().run).toMatchObject({ sql: "two", start: 5, state: "done" });
  await run("one; two", 5, 5);
  expect(useSql.getState().run).toMatchObject({ sql: "one; two", start: 0 });
});

test("a failed run keeps its earlier results and reloads the tables", async () => {
  const error = localError("sql.42703", "no such column");
  respond(["CREATE TABLE", "COMMIT"], error);
  await run("x");
  expect(useSql.getState()).toMatchObject({ catalogVersion: 1, run: { state: "failed", error, lastCommit: 2 } });
});

test("no second run starts until the first is cancelled", async () => {
  respond([], "wait");
  const first = run("slow");
  await run("second");
  cancelQuery();
  await first;
  expect(execute).toHaveBeenCalledOnce();
  expect(useSql.getState().run).toMatchObject({ sql: "slow", state: "cancelled" });
});

test("recent queries are bounded, have no repeats, and omit passwords", async () => {
  respond([]);
  for (let number = 0; number <= HISTORY_MAX; number++) await run(`SELECT ${number}`);
  await run("SELECT 5");
  await run("create role ada login password 'hunter2'");
  const stored = loadHistory().map((query) => query.sql);
  expect(stored.slice(0, 2)).toEqual(["SELECT 5", `SELECT ${HISTORY_MAX}`]);
  expect(new Set(stored).size).toBe(HISTORY_MAX);
});

test("opening a query keeps the draft that it replaces", () => {
  useSql.setState({ text: "my draft" });
  openQuery({ sql: "SELECT 1", database: "other" });
  expect(useSql.getState()).toMatchObject({ text: "SELECT 1", database: "other", history: [{ sql: "my draft" }] });
});

test("the draft is stored with its database and role, but without a password", () => {
  const target = { database: "shop", role: "app_shop" };
  useSql.setState({ text: "SELECT 1", ...target });
  expect(loadDraft()).toEqual({ sql: "SELECT 1", ...target });
  useSql.setState({ text: "ALTER ROLE ada PASSWORD 'hunter2'" });
  expect(loadDraft()).toEqual({ sql: "", ...target });
});

test("signing out cancels the run and forgets everything", async () => {
  respond([], "wait");
  const running = run("SELECT salary");
  useSession.setState({ phase: "signed-out" });
  await running;
  expect(useSql.getState()).toMatchObject({ text: "", run: undefined, history: [] });
  expect(loadHistory()).toEqual([]);
  expect(loadDraft()?.sql).toBe("");
});

test("a run uses the chosen role, and a recent query brings its role back", async () => {
  respond([]);
  const target = { database: "shop", role: "app_shop" };
  setTarget(target);
  await run("SELECT 1");
  expect(execute).toHaveBeenCalledWith("SELECT 1", target, expect.anything());
  setTarget({ database: "freecloud" });
  loadHistory().forEach(openQuery);
  expect(useSql.getState()).toMatchObject(target);
});
