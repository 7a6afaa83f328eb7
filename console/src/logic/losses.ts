/** What a change of a setting would delete, in words. The amount of a `Loss` is an upper bound. */

import { hiddenIn } from "../api/broker";
import type { Counted, QueueRow, Topic, TopicRow } from "../api/types";
import { bytes, plural } from "./format";
import { limitOf } from "./quantities";

export interface SettingChange {
  name: string;
  before: string;
  after: string;
}

export interface Loss {
  /** A sentence that says what is deleted. */
  effect: string;
  /** Such as `up to 3 messages`. */
  amount: string;
}

/** What a change deletes at once. */
export interface Forecast {
  /** Such as `3 of 25 messages`; null for nothing. */
  amount: string | null;
  /** Such as `billing would lose 3 messages`, for each group that has not read it all; null if that is not known. */
  unread: string[] | null;
}

const isLowered = ({ name, before, after }: SettingChange) => limitOf(name, after) < limitOf(name, before);

export const settingOf = (topic: Topic, name: string) => topic.settings.find((each) => each.name === name)?.value ?? "";

/** What retention deletes from a topic, such as `the messages older than 7d`. Empty if it deletes nothing. */
export function retentionOf(topic: Topic, policy = settingOf(topic, "cleanup.policy")): string {
  if (!policy.includes("delete")) return "";
  const limits = ["retention.ms", "retention.bytes"].map((name) => [name, settingOf(topic, name)] as const);
  return limits
    .filter(([name, value]) => limitOf(name, value) !== Infinity)
    .map(([name, value]) => beyond(name, value))
    .join(", and ");
}

const beyond = (name: string, value: string) => (name === "retention.ms" ? `the messages older than ${value}` : `the oldest messages beyond ${value} in a partition`);

/** All messages of a topic. Those that an open transaction hides are not counted exactly. */
export function storedCount({ record_count, record_count_exact, partitions }: Topic): Counted {
  const hidden = partitions.reduce((sum, each) => sum + hiddenIn(each), 0);
  return { record_count: record_count === null ? null : record_count + hidden, record_count_exact: record_count_exact && hidden === 0 };
}

/** Null if the change deletes nothing. */
export function topicLoss(topic: Topic, change: SettingChange): Loss | null {
  const deleted = deletedMessages(topic, change);
  if (deleted === "") return null;
  const size = bytes(topic.size_bytes);
  const { record_count } = storedCount(topic);
  const amount = record_count === null ? `${size} of messages` : `${plural(record_count, "message")} (${size})`;
  return { effect: `The broker will delete ${deleted}.`, amount: `up to ${amount}` };
}

function deletedMessages(topic: Topic, change: SettingChange): string {
  const { name, before, after } = change;
  const policy = settingOf(topic, "cleanup.policy");
  const replaced = "each message whose key has a newer message";
  switch (name) {
    case "retention.ms":
    case "retention.bytes":
      return policy.includes("delete") && isLowered(change) ? beyond(name, after) : "";
    case "cleanup.policy": {
      const isAdded = (word: string) => after.toLowerCase().includes(word) && !before.includes(word);
      return [isAdded("compact") && replaced, isAdded("delete") && retentionOf(topic, "delete")].filter(Boolean).join(", and ");
    }
    case "delete.retention.ms":
      return policy.includes("compact") && isLowered(change) ? `the tombstones older than ${after}` : "";
    case "min.compaction.lag.ms":
      return policy.includes("compact") && isLowered(change) ? `${replaced}, once it is older than ${after}` : "";
    default:
      return "";
  }
}

export const unfinishedCount = (queues: readonly QueueRow[]) => queues.reduce((sum, queue) => sum + queue.ready + queue.delayed + queue.waiting + queue.running, 0);

export const failedCount = (queues: readonly QueueRow[]) => queues.reduce((sum, queue) => sum + queue.failed, 0);

/** Null if the change deletes nothing. `results` has the group's result topics that the user may see. */
export function groupLoss(queues: readonly QueueRow[], results: readonly TopicRow[], change: SettingChange): Loss | null {
  const { name, before, after } = change;
  const isTurnedOff = before === "true" && after.toLowerCase() !== "true";
  if (name === "queue.result.retention.ms" && isLowered(change)) {
    const size = results.reduce((sum, topic) => sum + topic.size_bytes, 0);
    const amount = results.length === 0 ? "all of them" : `up to ${bytes(size)} in ${plural(results.length, "result topic")}`;
    return { effect: `The broker will delete the results and records of the jobs that ended more than ${after} ago.`, amount };
  }
  if (name === "queue.retention.hold" && isTurnedOff) {
    return { effect: "Retention and compaction will also delete jobs that have not run.", amount: `up to ${plural(unfinishedCount(queues), "unfinished job")}` };
  }
  if (name === "queue.retention.hold.failed" && isTurnedOff) {
    return { effect: "Retention will also delete the dead letters of failed jobs, which can then no longer be retried.", amount: `up to ${plural(failedCount(queues), "failed job")}` };
  }
  if (name === "errors.deadletterqueue.topic.name" && before !== "none" && after.toLowerCase() === "none") {
    return { effect: "From now on, a job that fails is discarded.", amount: `up to ${plural(unfinishedCount(queues), "unfinished job")}, and every later job` };
  }
  return null;
}

/** What a cancellation erases besides the jobs, of which `failed` have failed. */
export function erasedLetters(failed: number): string {
  if (failed === 0) return "If a job has failed before, its dead letter may be erased too.";
  return `This also erases up to ${plural(failed, "dead letter")}, with the arguments and errors. This cannot be undone.`;
}
