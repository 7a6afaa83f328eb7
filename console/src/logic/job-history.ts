/** A queue's history as the bars of a chart. */

import type { QueueHistory } from "../api/types";

export interface Bars {
  /** When each bar starts. The last one is still growing. */
  times: number[];
  done: number[];
  failed: number[];
}

/** The last `span_ms`. Bars start at multiples of their width, so they keep their heights as time passes. */
export function barsOf({ start_ms, interval_ms, done, failed }: QueueHistory, span_ms: number, width_ms: number): Bars {
  const length = Math.round(span_ms / width_ms);
  const barAt = (index: number) => Math.floor((start_ms + index * interval_ms) / width_ms);
  const first = barAt(Math.max(0, done.length - 1)) - length + 1;
  const summed = (counts: number[]) => {
    const sums = new Array<number>(length).fill(0);
    counts.forEach((value, index) => {
      if (barAt(index) >= first) sums[barAt(index) - first]! += value;
    });
    return sums;
  };
  return { times: Array.from({ length }, (_, index) => (first + index) * width_ms), done: summed(done), failed: summed(failed) };
}
