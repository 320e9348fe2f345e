import { expect, test } from "vitest";

import { applyEdit } from "@/screens/sql/tables/lineEnds";
import {
  addKey,
  DEFAULT,
  deleteRow,
  freeKeyName,
  insertRow,
  type NewValue,
  selectAll,
  selectPage,
  statementCommand,
  updateRow,
} from "@/screens/sql/tables/statements";

function column(name: string, type: string) {
  return { name, type, declaredType: type, isRequired: false, isComputed: false, default: null };
}

const [id, land, odd] = [column("id", "int8"), column("land", "text"), column('a"b', "json")];
const table = { schema: "s", name: "t;", isView: false, columns: [id, land, odd], key: [land, id] };
const row = { key: ["de", "9007199254740993"], hash: "abc" };
const VERSION = (first: number) =>
  `t."land" = $${first} AND t."id" = $${first + 1} AND md5(ROW(t.*)::text) = $${first + 2}`;

test("a page is ordered as the key's index is, and shortens all but keys", () => {
  expect(selectPage(table, { filters: [], sort: undefined, offset: 0 }, 9).sql).toBe(
    'SELECT t."id", t."land", left(t."a""b"::text, 9) FROM "s"."t;" t ORDER BY t."land", t."id" LIMIT 101',
  );
  expect(selectPage({ ...table, key: [] }, { filters: [], sort: undefined, offset: 0 }).sql).not.toContain("ORDER");
});

test("filters are parameters, and the key breaks the ties of a sort", () => {
  const filters = [
    { column: "land", operator: "is null", value: "unused" },
    { column: odd.name, operator: "=", value: "'; --" },
  ] as const;
  expect(selectPage(table, { filters: [...filters], sort: { column: "id", isDescending: true }, offset: 200 })).toEqual(
    {
      sql: 'SELECT * FROM "s"."t;" t WHERE t."land" IS NULL AND t."a""b"::text = $1 ORDER BY t."id" DESC, t."land" DESC LIMIT 100 OFFSET 200',
      parameters: ["'; --"],
    },
  );
});

test("a change names the row's key and version, and keeps NULL, the default and empty text apart", () => {
  const changes = new Map<string, NewValue>([
    ["id", DEFAULT],
    ["land", ""],
    [odd.name, null],
  ]);
  expect(updateRow(table, row, changes)).toEqual({
    sql: `UPDATE "s"."t;" t SET "id" = DEFAULT, "land" = $1, "a""b" = NULL WHERE ${VERSION(2)}`,
    parameters: ["", ...row.key, "abc"],
  });
  expect(deleteRow(table, row).sql).toBe(`DELETE FROM "s"."t;" t WHERE ${VERSION(1)}`);
  expect(insertRow(table, changes).sql).toBe('INSERT INTO "s"."t;" ("land", "a""b") VALUES ($1, NULL)');
  expect(insertRow(table, new Map([["id", DEFAULT]])).sql).toBe('INSERT INTO "s"."t;" DEFAULT VALUES');
  expect(() => deleteRow({ ...table, key: [] }, row)).toThrow("no primary key");
});

test("the command keeps a value from becoming a flag", () => {
  expect(statementCommand({ sql: "SELECT $1", parameters: ["--json", ""] }, { database: "d", role: "r" })).toBe(
    "freecloud db query --database=d --role=r -- 'SELECT $1' --json ''",
  );
});

test.each([
  ["a\nb", "a\nbc", "a\nbc"],
  ["a\r\nb", "a\nb\nc", "a\r\nb\r\nc"],
  ["a\r\nb\rc\nd", "a\nB\nc\nd", "a\r\nB\rc\nd"],
  ["a\r\n\r\nb", "a\nb", "a\r\nb"],
  ["a\r\nb", "", ""],
])("editing %j to %j keeps the other line ends", (stored, edited, result) => {
  expect(applyEdit(stored, edited)).toBe(result);
});

test("a download has the filters and the order of the page, but all rows", () => {
  const filters = [{ column: "land", operator: "=" as const, value: "de" }];
  expect(selectAll(table, { filters, sort: { column: "id", isDescending: true }, offset: 100 })).toEqual({
    sql: 'SELECT * FROM "s"."t;" t WHERE t."land" = $1 ORDER BY t."id" DESC, t."land" DESC',
    parameters: ["de"],
  });
});

test("a new key gets a free name, and an existing one is quoted", () => {
  const named = (...names: string[]) => freeKeyName({ ...table, columns: names.map((name) => column(name, "text")) });
  expect([named("a"), named("ID"), named("id", "row_id")]).toEqual(["id", "row_id", "row_id_2"]);
  expect(addKey(table, odd.name, false).sql).toBe('ALTER TABLE "s"."t;" ADD PRIMARY KEY ("a""b")');
});
