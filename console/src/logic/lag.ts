/** Counts that may be upper bounds, and lag, which is in messages for batch topics and in bytes for plain ones. */

import type { Counted, Lag } from "../api/types";
import { bytes, compact, count } from "./format";

/** Explains a number with `≤`. */
export const UPPER_BOUND = "An upper bound: compaction or transactions leave offsets without messages, and these were not counted";

/** `≤ 200` unless the number is exact. */
export function atMost(shown: string, exact: boolean): string {
  return exact ? shown : `≤ ${shown}`;
}

/** `15 messages`, or `at most 200 messages`; null for a plain topic, whose messages are not counted. */
export function messageCount({ record_count, record_count_exact }: Counted, show = count): string | null {
  if (record_count === null) return null;
  return `${record_count_exact ? "" : "at most "}${show(record_count)} ${record_count === 1 ? "message" : "messages"}`;
}

/** `15 messages`, `1.5 KiB`, or `15 messages and 1.5 KiB`. */
export function lagText({ lag_records, lag_records_exact, lag_bytes }: Lag): string {
  const messages = messageCount({ record_count: lag_records, record_count_exact: lag_records_exact }, compact);
  return [messages, lag_bytes === null ? null : bytes(lag_bytes)].filter((part) => part !== null).join(" and ") || "0";
}

export function isBehind({ lag_records, lag_bytes }: Lag): boolean {
  return (lag_records ?? 0) > 0 || (lag_bytes ?? 0) > 0;
}
