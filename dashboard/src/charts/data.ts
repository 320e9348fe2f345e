/** Merge a metric's stored history and its live samples into the columns that a chart draws. */

import type { Metrics, Series } from "@sdk/schema";

/** Null is a gap. Undefined is a time that belongs to other lines only, and the line is drawn through it. */
export type Value = number | null | undefined;

export type Labels = Omit<Series, "values">;

/** One message of the live stream. */
export interface Sample {
  at_s: number;
  series: Map<string, Series>;
  silent: string[];
}

export interface Line {
  key: string;
  labels: Labels;
  values: Value[];
  current: number | null;
  /** The highest value in the range; null if there is none. */
  peak: number | null;
}

export interface ChartData {
  from_s: number;
  to_s: number;
  times: number[];
  lines: Line[];
  /** The number of lines that did not fit. */
  omitted: number;
  silent: string[];
}

/** Samples for 12 minutes, which is more than the longest step of the history. */
export const SAMPLES_MAX = 1440;
export const LINES_MAX = 12;

/** Samples that are further apart than this have a gap between them. */
const LIVE_GAP_S = 5;
/** A node stores a row every 10 s, so an empty step may still be filled this long after its end. */
const STORE_DELAY_S = 12;
/** Samples are drawn instead of the history for this long, or in the whole range if that is short. */
const DETAIL_S = 60;
const SHORT_RANGE_S = 300;

function keyOf(labels: Labels): string {
  return [labels.name, labels.node, labels.app, labels.replica, labels.code].join("/");
}

/** Add a live message. After a failover to a node whose clock is behind, it replaces the samples that it overlaps. */
export function addSample(samples: Sample[], message: Metrics): Sample[] {
  const series = new Map(message.series.map((each) => [keyOf(each), each]));
  const earlier = samples.filter((sample) => sample.at_s < message.start_s).slice(1 - SAMPLES_MAX);
  return [...earlier, { at_s: message.start_s, series, silent: message.silent }];
}

/** A time on the chart: a step of the history, a live sample, or neither, which is a gap. */
interface Column {
  at_s: number;
  step?: number;
  sample?: Sample;
  /** Whether live samples are drawn in place of this step. */
  isCovered?: boolean;
}

export function chartData(history: Metrics | undefined, samples: Sample[], range_s: number): ChartData {
  const stored = new Map(history?.series.map((each) => [keyOf(each), each]));
  const { start_s = 0, step_s = 0 } = history ?? {};
  const steps = history?.series[0]?.values.length ?? 0;
  const lastStep_s = start_s + Math.max(0, steps - 1) * step_s;
  const latest = samples.at(-1);
  const to_s = Math.max(latest?.at_s ?? 0, lastStep_s);
  const from_s = to_s - range_s;
  const settled_s = steps ? lastStep_s - STORE_DELAY_S : -Infinity;

  const detail_s = range_s <= SHORT_RANGE_S ? range_s : DETAIL_S;
  const liveFrom_s = Math.max(from_s, Math.min(settled_s, to_s - detail_s));
  const live = samples.filter((sample) => sample.at_s >= liveFrom_s);
  const columns = columnsOf(start_s, step_s, steps, live).filter((column) => column.at_s >= from_s - step_s);

  const streamed = new Map<string, Series>();
  for (const sample of live) for (const [key, series] of sample.series) streamed.set(key, series);

  const lines = [...new Map([...stored, ...streamed])].map(([key, series]): Line => {
    const past = stored.get(key)?.values;
    // The stream has a line for a status class only once there has been such a response.
    const absent = series.code !== null && series.node === null && series.replica === null ? 0 : null;
    const isLive = streamed.has(key) || (absent === 0 && live.length > 0);
    const values = columns.map(({ at_s, step, sample, isCovered }): Value => {
      if (step === undefined && !isLive) return undefined;
      if (step === undefined) return sample ? (sample.series.get(key)?.values[0] ?? absent) : null;
      if (isLive && isCovered) return undefined;
      return past?.[step] ?? (at_s > settled_s ? undefined : null);
    });
    const { name, node, app, replica, code } = series;
    const current = (isLive || !latest ? values.findLast((value) => value !== undefined) : null) ?? null;
    return { key, labels: { name, node, app, replica, code }, values, current, peak: peakOf(values) };
  });

  const drawn = lines.filter((line) => line.peak !== null);
  return {
    from_s,
    to_s,
    times: columns.map((column) => column.at_s),
    lines: mostImportant(drawn),
    omitted: Math.max(0, drawn.length - LINES_MAX),
    silent: [...new Set([...(history?.silent ?? []), ...(latest?.silent ?? [])])].sort(),
  };
}

function columnsOf(start_s: number, step_s: number, steps: number, live: Sample[]): Column[] {
  const all: Column[] = live.map((sample) => ({ at_s: sample.at_s, sample }));
  let next = 0;
  for (let step = 0; step < steps; step++) {
    // A step is drawn at its middle. The last one is incomplete, and its middle may be in the future.
    const at_s = start_s + (step < steps - 1 ? step + 0.5 : step) * step_s;
    while ((live[next]?.at_s ?? Infinity) < at_s - LIVE_GAP_S / 2) next += 1;
    all.push({ at_s, step, isCovered: (live[next]?.at_s ?? Infinity) <= at_s + LIVE_GAP_S / 2 });
  }
  all.sort((a, b) => a.at_s - b.at_s);

  return all.flatMap((column, index) => {
    const previous = all[index - 1];
    if (!previous) return [column];
    const limit_s = previous.sample && column.sample ? LIVE_GAP_S : 2 * step_s + STORE_DELAY_S;
    return column.at_s - previous.at_s > limit_s ? [{ at_s: (previous.at_s + column.at_s) / 2 }, column] : [column];
  });
}

function peakOf(values: Value[]): number | null {
  return values.reduce<number | null>((peak, value) => (value == null ? peak : Math.max(peak ?? value, value)), null);
}

/** Keep the lines that still have values, and of those the highest. Their order does not depend on the values. */
function mostImportant(lines: Line[]): Line[] {
  return lines
    .toSorted((a, b) => Number(b.current !== null) - Number(a.current !== null) || (b.peak ?? 0) - (a.peak ?? 0))
    .slice(0, LINES_MAX)
    .sort((a, b) => a.key.localeCompare(b.key, "en", { numeric: true }));
}

/** Return the positions that get a dot: the current value, and values between two gaps, which a line cannot show. */
export function dottedPoints(values: ArrayLike<Value>): number[] {
  const found: number[] = [];
  let run: number[] = [];
  for (let index = 0; index <= values.length; index++) {
    const value = index < values.length ? values[index] : null;
    if (value === null) {
      if (run.length === 1 || run.at(-1) === values.length - 1) found.push(...run.slice(-1));
      run = [];
    } else if (value !== undefined) run.push(index);
  }
  return found;
}

/** Return a line's value at a column, or the one before it if the column belongs to other lines. */
export function valueAt(values: Value[], index: number): number | null {
  return values.slice(0, index + 1).findLast((value) => value !== undefined) ?? null;
}
