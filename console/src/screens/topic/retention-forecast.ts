/** What a new retention would delete from a topic at once, and which groups have not read that. */

import { getGroup, getGroups, getRecords, getTopic, hiddenIn } from "../../api/broker";
import { brokerNow } from "../../api/clock";
import type { GroupOffset, GroupRow, Partition, Topic } from "../../api/types";
import { bytes, count, plural } from "../../logic/format";
import { isBehind } from "../../logic/lag";
import { type Forecast, type SettingChange, settingOf, storedCount } from "../../logic/losses";
import { limitOf } from "../../logic/quantities";

const REQUESTS_AT_ONCE = 6;
/** A message that is dated later than this does not keep the older messages after it. */
const AHEAD_MAX_MS = 60_000;

/** The offsets `[start, end)` of a partition that would be deleted. */
interface Cut {
  partition: number;
  start: number;
  end: number;
  isEstimate: boolean;
}

/** Null if the change does more than apply a retention. Throws as the broker's calls do, as for a user who may not read the topic. */
export async function forecastRetention(name: string, change: SettingChange, signal: AbortSignal): Promise<Forecast | null> {
  const addsCompaction = /compact/i.test(change.after) && !change.before.includes("compact");
  if (!["retention.ms", "retention.bytes", "cleanup.policy"].includes(change.name) || addsCompaction) return null;

  const topic = await getTopic(name, signal);
  const limit = (setting: string) => limitOf(setting, setting === change.name ? change.after : settingOf(topic, setting));
  const oldest_ms = brokerNow() - limit("retention.ms");
  const all = await inTurns(topic.partitions, (each) => cutOf(name, each, oldest_ms, limit("retention.bytes"), signal));
  const cuts = all.filter(({ start, end }) => end > start);
  if (cuts.length === 0) return { amount: null, unread: [] };

  const groups = await getGroups(signal, name).catch(() => null);
  const deleted = cuts.reduce((sum, { start, end }) => sum + end - start, 0);
  const stored = storedCount(topic);
  const mayBeFewer = !stored.record_count_exact || hasGaps(topic) || !groups || groups.some((each) => each.type === "share"); // a queue keeps its unfinished jobs
  const isEstimate = topic.offset_unit === "bytes" || cuts.some((each) => each.isEstimate);
  const qualifier = isEstimate ? "about " : mayBeFewer ? "up to " : "";
  const whole = stored.record_count === null ? bytes(topic.size_bytes) : plural(stored.record_count, "message");
  const part = stored.record_count === null ? bytes(deleted) : count(Math.min(deleted, stored.record_count));

  const lossOf = async ({ group }: GroupRow) => {
    const unread = unreadCount((await getGroup(group, signal)).offsets, name, cuts);
    return unread === 0 ? [] : [`${group} would lose ${qualifier}${stored.record_count === null ? bytes(unread) : plural(unread, "message")}`];
  };
  const hidesMessages = topic.partitions.some((each) => hiddenIn(each) > 0); // which no lag includes
  const behind = groups?.filter((each) => each.type !== "share" && (hidesMessages || isBehind(each)));
  const losses = behind && (await inTurns(behind, lossOf).catch(() => null));
  return { amount: `${qualifier}${part} of ${whole}`, unread: losses?.flat() ?? null };
}

/** Whether compaction or transactions have left offsets without messages. */
function hasGaps({ partitions }: Topic): boolean {
  return partitions.some((each) => each.record_count !== each.log_end_offset - each.log_start_offset);
}

async function cutOf(topic: string, bounds: Partition, oldest_ms: number, sizeMax: number, signal: AbortSignal): Promise<Cut> {
  const { partition, log_start_offset: start, log_end_offset: logEnd, size_bytes } = bounds;
  const excessShare = size_bytes > sizeMax ? 1 - sizeMax / size_bytes : 0;
  const bySize = start + Math.ceil((logEnd - start) * excessShare);
  if (oldest_ms <= 0 || start === logEnd) return { partition, start, end: bySize, isEstimate: true };

  const page = await getRecords(topic, { partition, offset: `@${Math.round(oldest_ms)}`, count: 1 }, signal);
  const kept = page.records[0];
  if ((kept?.timestamp_ms ?? 0) > brokerNow() + AHEAD_MAX_MS) throw new Error("A message is dated in the future.");
  const byAge = kept?.offset ?? page.next_offset;
  return { partition, start, end: Math.max(byAge, bySize), isEstimate: bySize > byAge };
}

/** A partition without a committed offset counts from its start, as for the lag. */
function unreadCount(offsets: readonly GroupOffset[], topic: string, cuts: readonly Cut[]): number {
  const committed = new Map(offsets.filter((each) => each.topic === topic).map((each) => [each.partition, each.offset]));
  return cuts.reduce((sum, { partition, start, end }) => sum + Math.max(0, end - Math.max(start, committed.get(partition) ?? 0)), 0);
}

async function inTurns<T, R>(items: readonly T[], ask: (item: T) => Promise<R>): Promise<R[]> {
  const answers: R[] = [];
  for (let first = 0; first < items.length; first += REQUESTS_AT_ONCE) {
    answers.push(...(await Promise.all(items.slice(first, first + REQUESTS_AT_ONCE).map(ask))));
  }
  return answers;
}
