import { describe, expect, it } from "vitest";

import { axisTicks, formatValue } from "@/charts/appearance";
import {
  addSample,
  type ChartData,
  chartData,
  dottedPoints,
  LINES_MAX,
  type Sample,
  SAMPLES_MAX,
  valueAt,
} from "@/charts/data";
import type { Metrics, Series } from "@sdk/schema";

type ByNode = Record<string, Series["values"]>;

function metrics(start_s: number, step_s: number, byNode: ByNode, silent: string[] = []): Metrics {
  const series = Object.entries(byNode).map(([node, values]): Series => ({
    name: "requests_per_second",
    node,
    app: null,
    replica: null,
    code: null,
    values,
  }));
  return { start_s, step_s, series, silent };
}

/** Build a sample for every 500 ms from `from_s` to `to_s`. */
function stream(from_s: number, to_s: number, byNode: ByNode, earlier: Sample[] = []): Sample[] {
  let samples = earlier;
  for (let at_s = from_s; at_s <= to_s; at_s += 0.5) samples = addSample(samples, metrics(at_s, 0.5, byNode));
  return samples;
}

/** Return what is drawn for a line, with each run of equal values written once. */
function shape(data: ChartData, line = 0): (number | null)[] {
  const values = data.lines[line]?.values.filter((value) => value !== undefined) ?? [];
  return values.filter((value, index) => value !== values[index - 1]);
}

describe("chartData", () => {
  it("joins the history and the live values although the last step is still empty", () => {
    const data = chartData(metrics(1000, 10, { n1: [1, 2, 3, null] }), stream(1033, 1035, { n1: [4] }), 300);
    expect(shape(data)).toEqual([1, 2, 3, 4]);
    expect([data.from_s, data.to_s, data.lines[0]?.current]).toEqual([735, 1035, 4]);
    expect(data.times).toEqual(data.times.toSorted((a, b) => a - b));
  });

  it("keeps the steps in which a node was down as a gap", () => {
    const data = chartData(metrics(1000, 10, { n1: [1, null, null, 2, 2, 2], n2: [5, 5, 5, 5, 5, 5] }), [], 300);
    expect([shape(data, 0), shape(data, 1)]).toEqual([[1, null, 2], [5]]);
  });

  it("shows a single live value in the longest range", () => {
    const history = metrics(0, 440, { n1: Array<number>(394).fill(0) });
    const data = chartData(history, stream(173_000, 173_000, { n1: [2] }), 48 * 3600);
    expect(shape(data)).toEqual([0, 2]);
    expect(data.lines[0]).toMatchObject({ current: 2, peak: 2 });
  });

  it("draws live values instead of the steps that they cover", () => {
    const data = chartData(metrics(1000, 10, { n1: [1, 9, 9, 9] }), stream(1009, 1035, { n1: [4] }), 300);
    expect(shape(data)).toEqual([1, 4]);
  });

  it("replaces old live values with the history in a long range", () => {
    const history = metrics(1000, 10, { n1: Array<number>(30).fill(1) });
    expect(shape(chartData(history, stream(1000, 1295, { n1: [4] }), 3600))).toEqual([1, 4]);
  });

  it("leaves a gap for a lost connection until the history fills it", () => {
    const samples = stream(1060, 1062, { n1: [3] }, stream(1000, 1002, { n1: [1] }));
    expect(shape(chartData(undefined, samples, 300))).toEqual([1, null, 3]);
    expect(shape(chartData(metrics(1000, 10, { n1: [2, 2, 2, 2, 2, 2, 2] }), samples, 300))).toEqual([1, 2, 3]);
  });

  it("adds a line that exists only in the live values, and ends one that leaves them", () => {
    const samples = stream(1012, 1013, { n2: [7] }, stream(1010, 1011.5, { n1: [1] }));
    const data = chartData(metrics(1000, 10, { n1: [1, 1] }), samples, 300);
    expect(data.lines.map((line) => [line.labels.node, line.current])).toEqual([
      ["n1", null],
      ["n2", 7],
    ]);
  });

  it("draws zero for a status class that the stream does not have yet", () => {
    const byCode = (message: Metrics): Metrics => ({
      ...message,
      series: message.series.map((series) => ({ ...series, node: null, code: series.node })),
    });
    const history = byCode(metrics(1000, 10, { "2xx": [1, 1] }));
    const idle = addSample([], metrics(1014, 0.5, {}));
    const data = chartData(history, addSample(idle, byCode(metrics(1014.5, 0.5, { "5xx": [2] }))), 300);
    expect([shape(data, 0), shape(data, 1)]).toEqual([
      [1, 0],
      [0, 2],
    ]);
  });

  it("has no lines when nothing was measured in the range", () => {
    expect(chartData(metrics(1000, 10, { n1: [null, null] }), stream(1011, 1012, { n1: [null] }), 300).lines).toEqual(
      [],
    );
    expect(chartData(undefined, [], 300).lines).toEqual([]);
  });

  it("keeps the highest lines in the order of their names", () => {
    const byNode = Object.fromEntries(Array.from({ length: LINES_MAX + 3 }, (_, number) => [`n${number}`, [number]]));
    const data = chartData(metrics(1000, 10, byNode), [], 300);
    expect(data.lines.map((line) => line.labels.node)).toEqual(Object.keys(byNode).slice(3));
    expect(data.omitted).toBe(3);
  });

  it("names the nodes that are missing from the history or the latest sample", () => {
    const samples = addSample([], metrics(1001, 0.5, {}, ["n3", "n2"]));
    expect(chartData(metrics(1000, 10, {}, ["n3", "n4"]), samples, 300).silent).toEqual(["n2", "n3", "n4"]);
  });
});

describe("addSample", () => {
  it("keeps a bounded number of samples", () => {
    const samples = stream(0, SAMPLES_MAX, { n1: [1] });
    expect([samples.length, samples.at(-1)?.at_s]).toEqual([SAMPLES_MAX, SAMPLES_MAX]);
  });

  it("keeps the times in order when the next node's clock is behind", () => {
    const samples = stream(11, 11, { n1: [2] }, stream(10, 13, { n1: [1] }));
    expect(samples.map((sample) => sample.at_s)).toEqual([10, 10.5, 11]);
  });
});

it("finds the values that need a dot", () => {
  expect(dottedPoints([1, 2, 3])).toEqual([2]);
  expect(dottedPoints([1, 2, null])).toEqual([]);
  expect(dottedPoints([1, null, 2, undefined, 3, null, undefined, 0, undefined, null, 5])).toEqual([0, 7, 10]);
});

it("reads the value under the pointer, also between a line's own columns", () => {
  expect([0, 1, 2, 3].map((index) => valueAt([1, undefined, null, undefined], index))).toEqual([1, 1, null, null]);
});

it("chooses round axis values", () => {
  expect(axisTicks(0, "per-second")).toEqual([0, 0.25, 0.5, 0.75, 1]);
  expect(axisTicks(130, "percent")).toEqual([0, 50, 100, 150]);
  expect(axisTicks(0, "count")).toEqual([0, 1]);
  expect(axisTicks(21e6, "bytes").map((value) => formatValue(value, "bytes"))).toEqual([
    "0 B",
    "8 MiB",
    "16 MiB",
    "24 MiB",
  ]);
});
