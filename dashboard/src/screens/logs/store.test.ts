import { describe, expect, it } from "vitest";

import { plainText, spansOf } from "@/screens/logs/ansi";
import { CHARACTERS_MAX, filterRows, LINES_MAX, logFile, LogStore, type Row } from "@/screens/logs/store";
import type { LogLine } from "@sdk/schema";

function line(second: number, text: string, more: Partial<LogLine> = {}): LogLine {
  const at = new Date(second * 1000).toISOString().replace(".000", "");
  return { at, node: "n1", replica: "web-1", stream: "stdout", text, ...more };
}

const first = (...lines: LogLine[]) => ({ reset: true, lines, dropped: 0 });
const next = (...lines: LogLine[]) => ({ reset: false, lines, dropped: 0 });
const texts = (rows: readonly Row[]) => rows.map((row) => (row.line ? row.text : "NOTICE"));

describe("LogStore", () => {
  it("keeps the newest lines and leaves an earlier state unchanged", () => {
    const store = new LogStore();
    const before = store.add(first(...Array.from({ length: LINES_MAX }, (_, number) => line(1, String(number)))));
    const after = store.add(next(line(2, "a"), line(2, "b")));
    expect([after.rows.length, after.evicted, after.rows[0]?.text]).toEqual([LINES_MAX, 2, "2"]);
    expect([before.evicted, before.rows[0]?.text]).toEqual([0, "0"]);
  });

  it("keeps fewer lines when they are long", () => {
    const long = line(1, "x".repeat(16_000));
    expect(new LogStore().add(first(...Array<LogLine>(1500).fill(long))).rows).toHaveLength(CHARACTERS_MAX / 16_000);
  });

  it("counts dropped lines and marks their place", () => {
    const store = new LogStore();
    store.add({ ...first(line(1, "a")), dropped: 2 });
    const logs = store.add({ ...next(line(2, "b")), dropped: 1200 });
    expect([logs.dropped, texts(logs.rows)]).toEqual([1202, ["NOTICE", "a", "NOTICE", "b"]]);
    expect(logs.rows[2]?.text).toContain("1,200 lines dropped");
  });

  it("skips repeated lines after a reconnect, across batches and replicas", () => {
    const store = new LogStore();
    const other = { replica: "web-2" };
    store.add(first(line(1, "a"), line(2, "b"), line(3, "x", other), line(5, "c")));
    store.add(first(line(2, "b"), line(3, "x", other)));
    const logs = store.add(next(line(4, "y", other), line(5, "c"), line(6, "d")));
    expect(texts(logs.rows)).toEqual(["a", "b", "x", "c", "y", "d"]);
  });

  it("tells equal lines of one second apart by their number, through several reconnects", () => {
    const store = new LogStore();
    const ping = line(1, "ping");
    store.add(first(ping, ping));
    store.add(first(ping));
    expect(store.add(first(ping, ping, ping)).rows).toHaveLength(3);
    expect(store.add(first(ping, ping, ping)).rows).toHaveLength(3);
    expect(store.add(next(ping)).rows).toHaveLength(4);
  });

  it("keeps the lines of a node that is gone after the reconnect", () => {
    const store = new LogStore();
    store.add(first(line(1, "a")));
    expect(texts(store.add(first()).rows)).toEqual(["a"]);
  });

  it("says so when the lines after a reconnect do not reach back to those before it", () => {
    const store = new LogStore();
    store.add(first(line(1, "a")));
    expect(texts(store.add(first(line(90, "y"), line(91, "z"))).rows)).toEqual(["a", "NOTICE", "y", "z"]);
  });

  it("accepts lines from a clock that was set back", () => {
    const store = new LogStore();
    store.add(first(line(50, "a")));
    expect(texts(store.add(next(line(10, "b"))).rows)).toEqual(["a", "b"]);
  });
});

describe("filterRows", () => {
  const { rows } = new LogStore().add(
    first(line(1, "GET /a.b (200)"), line(1, "get /axb"), line(2, "\\x1b[31mdisk\\x1b[0m full", { stream: "stderr" })),
  );

  it("finds text literally and in any case", () => {
    expect(texts(filterRows(rows, { text: "get /a.b (", stream: "" }))).toEqual(["GET /a.b (200)"]);
    expect(filterRows(rows, { text: "\\", stream: "" })).toEqual([]);
  });

  it("finds text across a change of color, in one stream", () => {
    expect(texts(filterRows(rows, { text: "disk full", stream: "stderr" }))).toEqual(["disk full"]);
    expect(filterRows(rows, { text: "disk full", stream: "stdout" })).toEqual([]);
  });

  it("is saved without escape sequences", () => {
    expect(logFile(rows.slice(2))).toBe("1970-01-01T00:00:02Z web-1 disk full\n");
  });
});

describe("escape sequences", () => {
  it("become colors", () => {
    expect(spansOf("\\x1b[1;32mINFO\\x1b[m: \\x1b[38;5;9mred\\x1b[38;2;1;31;0m rgb\\x0d")).toEqual([
      { text: "INFO", color: "green", bold: true },
      { text: ": " },
      { text: "red", color: "red" },
      { text: " rgb" },
    ]);
  });

  it("are removed if they move the cursor, and never hide text", () => {
    expect(plainText("\\x1b[2K\\x1b[?25lone\\x0dtwo\\x1b[8m three \\x1b]0;title\\x07")).toBe(
      "one\\x0dtwo three \\x1b]0;title\\x07",
    );
  });
});
