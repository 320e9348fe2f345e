import { expect, test } from "vitest";

import { findDestructive } from "@/screens/sql/editor/destructive";

const ALL = "DELETE without WHERE";
const UPDATE = "UPDATE without WHERE";

test.each([
  ["drop table t", "DROP"],
  ["SELECT 1;/* a /* nested */ comment */DROP\nSCHEMA s", "DROP"],
  ["-- comment\rTRUNCATE t", "TRUNCATE"],
  ["SELECT 'a\\'; TRUNCATE t; --'", "TRUNCATE"],
  ["SELECT E'a\\\\'; TRUNCATE t", "TRUNCATE"],
  ["SELECT 1 AS a$b$; TRUNCATE t; SELECT 1 AS c$b$", "TRUNCATE"],
  ["SELECT date'2024-01-01\\'; TRUNCATE t", "TRUNCATE"],
  ["ALTER TABLE t DROP c", "DROP COLUMN"],
  ["ALTER TABLE t DROP identity", "DROP COLUMN"],
  ["ALTER TABLE t DROP CONSTRAINT k, DROP COLUMN c", "DROP COLUMN"],
  ["DELETE FROM t", ALL],
  ["DELETE /**/ FROM t -- WHERE id = 1", ALL],
  ["DELETE FROM t /* WHERE id = 1 */", ALL],
  ["DELETE FROM t; SELECT 1 WHERE true", ALL],
  ['DELETE FROM "where"', ALL],
  ["DELETE FROM s.where", ALL],
  ["DELETE FROM t RETURNING 'WHERE', $$WHERE$$, 1 AS where", ALL],
  ["DELETE FROM t USING (SELECT 1 FROM u WHERE x) s", ALL],
  ["WITH s AS (SELECT 1 WHERE true) DELETE FROM t", ALL],
  ["WITH d AS (DELETE FROM t) SELECT (1) WHERE true", ALL],
  ["WITH d AS (DELETE FROM t RETURNING *) DELETE FROM u WHERE x", ALL],
  ["EXPLAIN (ANALYZE) DELETE FROM t", ALL],
  ["PREPARE p AS DELETE FROM t", ALL],
  ["DO $x$ BEGIN IF true THEN DROP TABLE t; END IF; END $x$", "DROP"],
  ["DO 'BEGIN RAISE NOTICE ''a''; DELETE FROM t; END'", ALL],
  ["update t set a = 1", UPDATE],
  ['UPDATE ONLY s."where" * AS x SET (a, b) = (SELECT 1, 2 WHERE true)', UPDATE],
  ["UPDATE t x SET a = u.where FROM u RETURNING 1 AS where", UPDATE],
  ["WITH c AS (UPDATE t SET a = 'WHERE') SELECT 1 WHERE true", UPDATE],
  ["DO $$ BEGIN UPDATE t SET a = CASE WHEN b THEN 1 ELSE 2 END; END $$", UPDATE],
])("%j is destructive", (sql, kind) => {
  expect(findDestructive(sql).map((found) => found.kind)).toEqual([kind]);
});

test.each([
  "",
  "DELETE FROM t WHERE id = 1",
  "DELETE FROM t USING (SELECT 1) s WHERE s.x IN (SELECT 2)",
  "WITH d AS (DELETE FROM t WHERE x RETURNING *) SELECT * FROM d",
  "-- DROP TABLE t\nSELECT 1",
  "/* /* */ ; DROP TABLE t */",
  "SELECT 'it''s; DROP TABLE t', \"a\"\"; DROP TABLE t\"",
  "SELECT E'\\'; DROP TABLE t'",
  "SELECT E'a'\n'\\'; DROP TABLE t'",
  "SELECT $a$ $$; DROP TABLE t; $$ $a$",
  "SELECT 'unclosed; DROP TABLE t",
  "SELECT drop, truncate, delete FROM t",
  "GRANT DELETE, TRUNCATE ON t TO ada",
  "CREATE TEMP TABLE t (a int REFERENCES u ON DELETE CASCADE) ON COMMIT DROP",
  "CREATE FUNCTION f() RETURNS void AS $$ DELETE FROM t $$ LANGUAGE sql",
  "ALTER TABLE t ALTER c DROP DEFAULT, ALTER c DROP NOT NULL, ALTER COLUMN c DROP IDENTITY",
  "EXPLAIN DELETE FROM t",
  "EXPLAIN UPDATE t SET a = 1",
  "UPDATE t SET a = (SELECT 1) WHERE id = 1",
  "SELECT * FROM t FOR UPDATE OF t SKIP LOCKED",
  "INSERT INTO t VALUES (1) ON CONFLICT (id) DO UPDATE SET a = 1",
  "MERGE INTO t USING u ON t.id = u.id WHEN MATCHED THEN UPDATE SET a = 1",
  "CREATE TABLE t (a int REFERENCES u ON UPDATE SET NULL ON DELETE SET NULL)",
  "CREATE TRIGGER x AFTER UPDATE ON t FOR EACH ROW EXECUTE FUNCTION f()",
  "GRANT UPDATE (a) ON t TO ada",
  "DO $$ BEGIN DELETE FROM t WHERE x; RAISE NOTICE 'DROP'; END $$",
])("%j is not", (sql) => {
  expect(findDestructive(sql)).toEqual([]);
});

test("each statement is listed with its start", () => {
  const found = findDestructive(`SELECT 1;\n-- why\nDROP TABLE\n  a; TRUNCATE ${"b, ".repeat(100)}c`);
  expect(found.map(({ excerpt }) => excerpt.slice(0, 12))).toEqual(["DROP TABLE a", "TRUNCATE b, "]);
  expect(found[1]?.excerpt).toHaveLength(161);
});
