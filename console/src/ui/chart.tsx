/** Lines or stacked bars over the last minutes. The pointer, or the arrow keys, ask what the values were at a moment. */

import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { areaPath, decades, linePath, nearest, spanOf, ticks, type Point, type Span } from "../logic/chart";
import { clock, duration, shortLabels } from "../logic/format";

export interface Line {
  name: string;
  tone: "one" | "two" | "three" | "bad";
  points: readonly Point[];
}

interface Mark {
  time_ms: number;
  label: string;
}

interface ChartProps {
  title: string;
  lines: Line[];
  times: readonly number[];
  /** How a value is written, also at the axis. */
  format: (value: number) => string;
  /** The axis reaches at least to here: noise of an idle broker must not look like load. */
  least: number;
  unit?: "decimal" | "binary";
  /** Logarithmic where values lie far apart and each of them counts: an outlier does not flatten the rest. */
  scale?: "linear" | "logarithmic";
  /** Draws the points as counts, in stacked bars that start at their times. */
  bars?: Span & { width_ms: number };
  /** As `bars`, but the points are joined by lines. */
  intervals?: Span & { width_ms: number };
  /** Events, the most important first: a label that would cover an earlier one is left out. */
  marks?: Mark[];
  /** Shown at the end of the legend. */
  note?: string;
}

const HEIGHT = 148;
const TOP = 8;
const BOTTOM = 22;
const LEFT = 56;
/** How much of its place a bar fills. */
const BAR_SHARE = 0.72;
/** One failure among thousands is still visible. */
const BAR_HEIGHT_MIN = 1.5;
const MARK_HEIGHT = 14;
const MARK_LENGTH_MAX = 15;
const MARK_LETTER_WIDTH = 7;

export function Chart({ title, lines, times, format, least, unit, scale, bars, intervals, marks = [], note }: ChartProps) {
  const box = useRef<HTMLDivElement>(null);
  const width = useWidth(box);
  const cursor = useSignal<number | null>(null);
  const width_ms = (bars ?? intervals)?.width_ms ?? 0;
  const now = (times.at(-1) ?? 0) + width_ms;
  const { span_ms, label_ms } = bars ?? intervals ?? spanOf(now - (times[0] ?? now));
  /** The height of the first `count` lines on top of each other. */
  const stacked = (count: number, index: number) => lines.slice(0, count).reduce((sum, line) => sum + (line.points[index] ?? 0), 0);
  const values = lines.flatMap((line) => line.points.filter((point) => point !== null && point > 0)) as number[];
  const most = Math.max(least, ...(bars ? times.map((_, index) => stacked(lines.length, index)) : values));
  const steps = scale === "logarithmic" ? decades(Math.min(least / 10, ...values), most) : ticks(most, bars ? "whole" : unit);
  const x = (time: number) => LEFT + ((time - (now - span_ms)) / span_ms) * (width.value - LEFT - 1);
  const marked = marks.filter(({ time_ms }) => time_ms >= now - span_ms);
  const plotTop = marked.length > 0 ? TOP + MARK_HEIGHT : TOP;
  const y = (value: number) => plotTop + (1 - height(value, steps, scale)) * (HEIGHT - plotTop - BOTTOM);
  const at = (index: number) => x(times[index]! + width_ms / 2);
  const barWidth = (x(width_ms) - x(0)) * BAR_SHARE;
  const barsPath = (level: number) =>
    times
      .map((_, index) => {
        const [foot, top] = [y(stacked(level, index)), y(stacked(level + 1, index))];
        return top < foot ? `M${at(index) - barWidth / 2} ${foot}V${Math.min(top, foot - BAR_HEIGHT_MIN)}h${barWidth}V${foot}Z` : "";
      })
      .join("");
  const shown = cursor.value === null ? null : nearest(times, cursor.value);

  const point = (event: PointerEvent) => {
    const left = event.clientX - box.current!.getBoundingClientRect().left;
    cursor.value = now - span_ms + ((left - LEFT) / (width.value - LEFT)) * span_ms - width_ms / 2;
  };
  const step = (event: KeyboardEvent) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (by === undefined) return;
    event.preventDefault();
    cursor.value = times[Math.min(times.length - 1, Math.max(0, (shown ?? times.length - 1) + by))] ?? null;
  };

  return (
    <figure class="chart" aria-label={title}>
      <figcaption class={`legend${lines.length === 1 ? " legend-over" : ""}`} hidden={lines.length === 1 && shown === null}>
        {lines.map((line) => (
          <span key={line.name} class={`legend-item tone-${line.tone}`}>
            <i aria-hidden="true" />
            {line.name}
            {shown !== null && <b>{valueText(line.points[shown], format)}</b>}
          </span>
        ))}
        {shown !== null && <span class="legend-time">{clock(times[shown]!)}</span>}
        {shown === null && note && <span class="legend-note">{note}</span>}
      </figcaption>
      <div
        ref={box}
        class="chart-box"
        role="img"
        tabIndex={0}
        aria-label={summary(lines, format)}
        onPointerMove={point}
        onPointerLeave={() => (cursor.value = null)}
        onKeyDown={step}
        onBlur={() => (cursor.value = null)}
      >
        <svg width={width} height={HEIGHT}>
          {steps.map((value) => (
            <g key={value} class="chart-tick">
              <line x1={LEFT} x2={width} y1={y(value)} y2={y(value)} />
              <text x={LEFT - 8} y={y(value) + 4} text-anchor="end">
                {format(value)}
              </text>
            </g>
          ))}
          {labels(span_ms, label_ms).map((ago) => (
            <text key={ago} class="chart-time" x={x(now - ago)} y={HEIGHT - 4} text-anchor={ago === 0 ? "end" : "middle"}>
              {ago === 0 ? "now" : `−${ago < 120_000 ? `${ago / 1000} s` : duration(ago)}`}
            </text>
          ))}
          {lines.map((line, level) => (
            <g key={line.name} class={`tone-${line.tone}`}>
              {lines.length === 1 && <path class="chart-area" d={areaPath(line.points, at, y)} />}
              {bars ? <path class="chart-bars" d={barsPath(level)} /> : <path class="chart-line" d={linePath(line.points, at, y)} />}
              {intervals && line.points.map((value, index) => value !== null && <circle key={index} class="chart-point" cx={at(index)} cy={y(value)} r="2" />)}
            </g>
          ))}
          <Marks marks={marked} x={x} width={width.value} />
          {shown !== null && <line class="chart-cursor" x1={at(shown)} x2={at(shown)} y1={TOP} y2={HEIGHT - BOTTOM} />}
          {shown !== null &&
            !bars &&
            lines.map((line) => {
              const value = line.points[shown];
              return typeof value === "number" ? (
                <circle key={line.name} class={`chart-dot tone-${line.tone}`} cx={at(shown)} cy={y(value)} r="3.5" />
              ) : null;
            })}
        </svg>
      </div>
    </figure>
  );
}

/** A label follows its line, unless that is too near the right edge. */
function Marks({ marks, x, width }: { marks: Mark[]; x: (time: number) => number; width: number }) {
  const taken: [number, number][] = [];
  const texts = shortLabels(marks.map(({ label }) => label), MARK_LENGTH_MAX);
  return marks.map(({ time_ms, label }, index) => {
    const text = texts[index]!;
    const at = x(time_ms);
    const length = (text.length + 1) * MARK_LETTER_WIDTH;
    const follows = at + length <= width;
    const left = follows ? at : at - length;
    const fits = taken.every(([start, end]) => left + length <= start || left >= end);
    if (fits) taken.push([left, left + length]);
    return (
      <g key={label} class="chart-mark">
        <title>{label}</title>
        <line x1={at} x2={at} y1={2} y2={HEIGHT - BOTTOM} />
        {fits && (
          <text x={follows ? at + 4 : at - 4} y={MARK_HEIGHT - 2} text-anchor={follows ? "start" : "end"}>
            {text}
          </text>
        )}
      </g>
    );
  });
}

/** How far up the axis a value lies, from 0 to 1. */
function height(value: number, steps: number[], scale: ChartProps["scale"]): number {
  const [low, high] = [steps[0]!, steps.at(-1)!];
  if (scale !== "logarithmic") return value / high;
  return value <= low ? 0 : Math.log(value / low) / Math.log(high / low);
}

/** How long before now the labels are: not the first, which would hang over the axis. */
function labels(span_ms: number, label_ms: number): number[] {
  return Array.from({ length: Math.ceil(span_ms / label_ms) }, (_, index) => index * label_ms);
}

function summary(lines: Line[], format: (value: number) => string): string {
  return lines.map((line) => `${line.name}: ${valueText(line.points.at(-1), format)} now`).join(", ");
}

function valueText(point: Point | undefined, format: (value: number) => string): string {
  return typeof point === "number" ? format(point) : "none";
}

function useWidth(box: { current: HTMLDivElement | null }) {
  const width = useSignal(480);
  useEffect(() => {
    const observer = new ResizeObserver(([entry]) => (width.value = Math.max(200, Math.floor(entry!.contentRect.width))));
    observer.observe(box.current!);
    return () => observer.disconnect();
  }, []);
  return width;
}
