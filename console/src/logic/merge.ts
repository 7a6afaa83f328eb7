/** Partitions read side by side, in one order: by time, as far as records have one. */

import type { StreamRecord } from "../api/types";

export type Direction = "forward" | "backward";

/** One partition being read. `fill` brings its next records into `waiting`, or finds that there are none. */
export interface Reader {
  waiting: StreamRecord[];
  done: boolean;
  fill: (signal: AbortSignal) => Promise<void>;
}

/**
 * The next `count` records of all readers together; fewer only at the end of all of them.
 *
 * Records without a time (plain topics) come from each reader in turn.
 */
export async function mergedRecords(
  readers: readonly Reader[],
  direction: Direction,
  count: number,
  signal: AbortSignal,
): Promise<StreamRecord[]> {
  const merged: StreamRecord[] = [];
  const taken = new Map<Reader, number>();
  const sign = direction === "forward" ? 1 : -1;
  const place = (reader: Reader) => sign * (reader.waiting[0]!.timestamp_ms ?? sign * (taken.get(reader) ?? 0));
  while (merged.length < count) {
    await Promise.all(readers.filter((reader) => reader.waiting.length === 0 && !reader.done).map((reader) => reader.fill(signal)));
    const ready = readers.filter((reader) => reader.waiting.length > 0);
    if (ready.length === 0 && readers.every((reader) => reader.done)) break;
    if (readers.some((reader) => reader.waiting.length === 0 && !reader.done)) continue;
    const next = ready.reduce((first, reader) => (place(reader) < place(first) ? reader : first));
    merged.push(next.waiting.shift()!);
    taken.set(next, (taken.get(next) ?? 0) + 1);
  }
  return merged;
}
