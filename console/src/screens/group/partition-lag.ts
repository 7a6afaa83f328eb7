/** The lag in each partition of a group. */

import type { GroupOffset, Lag } from "../../api/types";
import { count, plural } from "../../logic/format";
import { atMost } from "../../logic/lag";

/** The lag in one partition, with all digits: `1,234`, `≤ 1,234` or `1,234 bytes`. */
export function partitionLag({ lag_records, lag_records_exact, lag_bytes }: Lag): string {
  return lag_bytes === null ? atMost(count(lag_records ?? 0), lag_records_exact) : plural(lag_bytes, "byte");
}

/** A function that gives each lag as a share of the largest one in the same unit. */
export function lagShares(lags: readonly Lag[]): (lag: Lag) => number {
  const largest = (unit: "lag_records" | "lag_bytes") => lags.reduce((most, each) => Math.max(most, each[unit] ?? 0), 1);
  const [records, size] = [largest("lag_records"), largest("lag_bytes")];
  return (lag) => (lag.lag_bytes === null ? (lag.lag_records ?? 0) / records : lag.lag_bytes / size);
}

/** What was deleted before the group had read it, such as `15 messages of orders`, by topic. */
export function lostAmounts(offsets: readonly GroupOffset[]): string[] {
  const lossy = offsets.filter((each) => each.lost);
  const units = new Map(lossy.map((each) => [each.topic, each.offset_unit === "bytes" ? "byte" : "message"]));
  return [...units].map(([topic, unit]) => {
    const lost = lossy.reduce((sum, each) => sum + (each.topic === topic ? each.lost! : 0), 0);
    return `${plural(lost, unit)} of ${topic}`;
  });
}
