/** The canvas of a chart, drawn by uPlot, and the values under the pointer. */

import "uplot/dist/uPlot.min.css";

import { useLayoutEffect, useRef, useState } from "react";
import uPlot from "uplot";

import {
  axisTicks,
  formatMoment,
  formatTick,
  formatValue,
  FRAME_COLORS,
  isCapacity,
  type Theme,
  type Unit,
} from "@/charts/appearance";
import { type ChartData, dottedPoints, type Line, valueAt } from "@/charts/data";

export interface Mark {
  at_s: number;
  label: string;
  /** Shown while the pointer is near the mark. */
  reason?: string;
}

export interface StyledLine extends Line {
  name: string;
  color: string;
}

interface PlotProps {
  data: ChartData;
  lines: StyledLine[];
  marks: Mark[];
  unit: Unit;
  theme: Theme;
  /** The text that a screen reader gets instead of the picture. */
  summary: string;
}

interface Pointer {
  index: number;
  x: number;
  isOnRight: boolean;
  /** The marks near the pointer. */
  marks: Mark[];
}

const HEIGHT = 176;
const MARK_REACH_PX = 8;
const MARKS_EXPLAINED_MAX = 3;
const FONT = '11px "Inter Variable", system-ui, sans-serif';

export function Plot(props: PlotProps) {
  const { data, lines, unit, theme, summary } = props;
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(undefined);
  const latest = useRef(props);
  const [pointer, setPointer] = useState<Pointer>();
  const styles = lines.map((line) => line.key + line.color).join();

  useLayoutEffect(() => {
    latest.current = props;
  });

  useLayoutEffect(() => {
    const element = container.current;
    if (!element) return;
    const settings = options(() => latest.current, element.clientWidth, setPointer);
    const created = new uPlot(settings, columns(latest.current), element);
    const observer = new ResizeObserver(() => created.setSize({ width: element.clientWidth, height: HEIGHT }));
    observer.observe(element);
    plot.current = created;
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [styles, unit, theme]);

  useLayoutEffect(() => plot.current?.setData(columns(latest.current)), [data]);

  const at_s = pointer && data.times[pointer.index];
  return (
    <div className="relative" style={{ height: HEIGHT }}>
      <div
        ref={container}
        role="img"
        aria-label={summary}
        className="absolute inset-0 overflow-hidden [&_.u-cursor-x]:border-input!"
      />
      {pointer && at_s !== undefined && (
        <div
          role="tooltip"
          className="pointer-events-none absolute top-1 z-10 rounded-lg border bg-card px-2.5 py-1.5 text-xs whitespace-nowrap shadow-lg"
          style={{ left: pointer.x, translate: pointer.isOnRight ? "calc(-100% - 10px)" : "10px" }}
        >
          <p className="mb-0.5 text-muted-foreground">{formatMoment(at_s)}</p>
          {lines.map((line) => (
            <p key={line.key} className="flex items-center gap-1.5">
              <Swatch color={line.color} />
              <span className="max-w-32 truncate">{line.name}</span>
              <span className="ml-auto pl-3 font-medium tabular-nums">
                {formatValue(valueAt(line.values, pointer.index), unit)}
              </span>
            </p>
          ))}
          {pointer.marks.map((mark, index) => (
            <p key={index} className="mt-1 w-40 border-t pt-1 whitespace-normal sm:w-52">
              <span className="font-medium">{mark.label}</span>
              {mark.reason && `: ${mark.reason}`}
            </p>
          ))}
        </div>
      )}
    </div>
  );
}

export function Swatch({ color }: { color: string }) {
  return <span className="size-2 shrink-0 rounded-full" style={{ background: color }} />;
}

function columns({ data, lines }: PlotProps): uPlot.AlignedData {
  return [data.times, ...lines.map((line) => line.values)];
}

function options(current: () => PlotProps, width: number, onPointer: (pointer?: Pointer) => void): uPlot.Options {
  const { lines, unit, theme } = current();
  const colors = FRAME_COLORS[theme];
  const ticks = () => axisTicks(Math.max(0, ...current().lines.map((line) => line.peak ?? 0)), unit);
  const axis = { font: FONT, stroke: colors.text, ticks: { show: false } };
  return {
    width,
    height: HEIGHT,
    padding: [16, 14, 0, 0],
    pxAlign: false,
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 } },
    scales: {
      x: { range: () => [current().data.from_s, current().data.to_s] },
      y: { range: () => [0, ticks().at(-1) ?? 1] },
    },
    axes: [
      {
        ...axis,
        size: 24,
        space: 64,
        grid: { show: false },
        values: (_plot, splits, _axis, _space, step_s) => splits.map((at_s) => formatTick(at_s, step_s < 60)),
      },
      {
        ...axis,
        size: unit === "bytes/s" ? 70 : 60,
        grid: { stroke: colors.grid, width: 1 },
        splits: ticks,
        filter: (_plot, splits) => splits,
        values: (_plot, splits) => splits.map((value) => formatValue(value, unit)),
      },
    ],
    series: [{}, ...lines.map((line) => seriesOptions(line, lines.length))],
    hooks: {
      draw: [(plot) => drawMarks(plot, current().marks, colors)],
      setCursor: [
        (plot) => {
          const { idx: index, left = -1 } = plot.cursor;
          const x = left + plot.bbox.left / uPlot.pxRatio;
          const marks = current()
            .marks.filter((mark) => Math.abs(plot.valToPos(mark.at_s, "x") - left) <= MARK_REACH_PX)
            .toSorted((a, b) => a.at_s - b.at_s)
            .slice(-MARKS_EXPLAINED_MAX);
          onPointer(index == null || left < 0 ? undefined : { index, x, isOnRight: x > plot.width / 2, marks });
        },
      ],
    },
  };
}

function seriesOptions(line: StyledLine, count: number): uPlot.Series {
  const isDashed = isCapacity(line.labels);
  return {
    stroke: line.color,
    width: isDashed ? 1 : 1.5,
    dash: isDashed ? [6, 6] : undefined,
    fill: isDashed || count > 2 ? undefined : `${line.color}14`,
    points: { show: false, size: 5, fill: line.color, filter: (plot, index) => dottedPoints(plot.data[index] ?? []) },
  };
}

/** Draw a dashed line for each mark. Where labels would overlap, the newest one is kept. */
function drawMarks(plot: uPlot, marks: Mark[], colors: { text: string; mark: string }): void {
  const { ctx, bbox } = plot;
  const ratio = uPlot.pxRatio;
  ctx.save();
  ctx.font = FONT.replace("11px", `${11 * ratio}px`);
  ctx.textAlign = "left";
  ctx.textBaseline = "bottom";
  ctx.fillStyle = colors.text;
  ctx.strokeStyle = colors.mark;
  ctx.lineWidth = ratio;
  ctx.setLineDash([3 * ratio, 3 * ratio]);
  let freeUntil = Infinity;
  for (const mark of marks.toSorted((a, b) => b.at_s - a.at_s)) {
    const x = plot.valToPos(mark.at_s, "x", true);
    ctx.beginPath();
    ctx.moveTo(x, bbox.top);
    ctx.lineTo(x, bbox.top + bbox.height);
    ctx.stroke();
    const { width } = ctx.measureText(mark.label);
    const left = Math.min(x - width / 2, ctx.canvas.width - width);
    if (left + width > freeUntil) continue;
    ctx.fillText(mark.label, left, bbox.top - 3 * ratio);
    freeUntil = left - 6 * ratio;
  }
  ctx.restore();
}
