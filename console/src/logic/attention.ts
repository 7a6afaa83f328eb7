/** What an operator should look into: failed jobs, stalled outboxes and queues, lagging groups and schedules that are held up. */

import type { Outbox } from "../api/outboxes";
import type { Schedule } from "../api/schedules";
import type { GroupRow, QueueRow } from "../api/types";
import { count, duration, plural } from "./format";
import { isTaskQueue, OTHER_TASKS, queueName } from "./jobs";
import { lagText } from "./lag";

/** A worker that polls is not counted between two requests, so a shorter wait says nothing. */
const UNATTENDED_MS = 5000;
const LONG_WAIT_MS = 60_000;
const LAG_RECORDS = 1000;
const LAG_BYTES = 1024 * 1024;

/** The most urgent first. */
const KINDS = ["problem", "failing", "failed", "put-off", "stalled", "unattended", "paused", "backlog", "key", "lag"] as const;

export interface Concern {
  kind: (typeof KINDS)[number];
  title: string;
  /** The outbox, queue, group or schedule. */
  place: string;
  detail: string;
  /** The path of the screen that shows more. */
  path: string[];
  query?: Record<string, string>;
  /** Orders the concerns of one kind, the largest first. */
  size: number;
}

export function concernsOf(queues: readonly QueueRow[], groups: readonly GroupRow[], schedules: readonly Schedule[], now_ms: number, outboxes: readonly Outbox[] = []): Concern[] {
  const concerns = [...outboxes.flatMap(ofOutbox), ...queues.flatMap((queue) => ofQueue(queue, now_ms)), ...groups.flatMap(ofGroup), ...schedules.flatMap(ofSchedule)];
  return concerns.sort((one, other) => KINDS.indexOf(one.kind) - KINDS.indexOf(other.kind) || other.size - one.size);
}

/** Whether jobs are piling up in a queue that no worker serves. */
export function isUnattended(queue: QueueRow, now_ms: number): boolean {
  return !queue.paused && queue.worker_count === 0 && now_ms - (queue.oldest_ready_ms ?? now_ms) >= UNATTENDED_MS;
}

/** Since when the job that has waited longest for a worker or for its key has been due. Null if no job waits. */
export function waitingSince({ oldest_ready_ms, oldest_key_wait_ms }: QueueRow): number | null {
  const times = [oldest_ready_ms, oldest_key_wait_ms].filter((time_ms) => time_ms !== null);
  return times.length === 0 ? null : Math.min(...times);
}

/** The concerns of one queue and of its tasks. */
function ofQueue(queue: QueueRow, now_ms: number): Concern[] {
  const concerns: Concern[] = [];
  const place = `${queue.topic} for ${queue.group}`;
  const concern = (kind: Concern["kind"], title: string, detail: string, size: number, tab = "ready"): Concern =>
    ({ kind, title, detail, size, place, path: ["queues", queue.group, queue.topic, tab] });
  const add = (...fields: Parameters<typeof concern>) => concerns.push(concern(...fields));
  for (const problem of queue.problems) add("problem", "Queue problem", problem, 0);
  for (const { task, jobs, failed } of queue.broken_tasks) {
    const detail = `${count(failed)} of its last ${plural(jobs, "job")} failed`;
    const query = { group: queue.group, queue: queueName(queue), task: task === OTHER_TASKS ? "" : task };
    concerns.push({ kind: "failing", title: "Mostly fails", place: `${task} in ${queue.group}`, detail, size: failed, path: ["tasks"], query });
  }
  for (const { task, jobs, example, returns } of queue.stalled_tasks) {
    const detail = `job ${example} has come back ${count(returns)} times without a new bookmark`;
    concerns.push({ ...concern("stalled", `${plural(jobs, "job")} without progress`, detail, jobs, "delayed"), place: `${task} in ${queue.group}`, query: { job: example } });
  }
  const advice = queue.failed === 1 ? "it does not run again until you retry it" : "they do not run again until you retry them";
  const failures = isTaskQueue(queue) ? { path: ["tasks"], query: { group: queue.group, queue: queueName(queue) } } : {};
  if (queue.failed > 0) concerns.push({ ...concern("failed", plural(queue.failed, "failed job"), advice, queue.failed, "failed"), ...failures });

  // A parked job counts as ready too, and is often the oldest. So the jobs that wait get one line between them.
  const wait_ms = now_ms - (queue.oldest_ready_ms ?? now_ms);
  const waiting = queue.waiting > 0 ? `, ${count(queue.waiting)} waiting` : "";
  const ready = `${plural(queue.ready, "job")} ready${wait_ms > 0 ? ` for up to ${duration(wait_ms)}` : ""}${waiting}`;
  // A job whose task no worker has stays ready, and one that a worker has snoozed is delayed.
  const putOffTab = queue.put_off > queue.delayed ? "ready" : "delayed";
  if (queue.paused) add("paused", "Paused", ready, queue.ready);
  else if (isUnattended(queue, now_ms)) add("unattended", "No worker", ready, queue.ready);
  else if (queue.put_off > 0) add("put-off", `${plural(queue.put_off, "job")} parked`, whyParked(queue), queue.put_off, putOffTab);
  else if (wait_ms >= LONG_WAIT_MS) add("backlog", "Backlog", ready, queue.ready);

  const keyWait_ms = now_ms - (queue.oldest_key_wait_ms ?? now_ms);
  if (!queue.paused && keyWait_ms >= LONG_WAIT_MS) {
    // Jobs that wait only for the rate of their key count as ready.
    const title = queue.waiting > 0 ? `${plural(queue.waiting, "job")} waiting` : "Keys at their rate";
    add("key", title, `the longest wait for a key is ${duration(keyWait_ms)}`, queue.waiting, "keys");
  }
  return concerns;
}

/** Why jobs are parked, and how many of the ready jobs are certainly not among them. */
function whyParked({ ready, put_off }: QueueRow): string {
  const others = ready > put_off ? `; ${plural(ready - put_off, "more job")} ready` : "";
  return `waiting for a worker with other code${others}`;
}

function ofOutbox(outbox: Outbox): Concern[] {
  const concerns: Concern[] = [];
  const place = `outbox ${outbox.name} of ${outbox.group}`;
  const add = (kind: Concern["kind"], title: string, detail: string, size: number) =>
    concerns.push({ kind, title, detail, size, place, path: ["tasks", "workers"], query: { group: outbox.group } });

  const silence = `no worker has moved its jobs out of the database for ${duration(outbox.unattended_ms)}`;
  if (outbox.lacks_relay) add("problem", "Outbox not relayed", outbox.error ?? silence, outbox.unattended_ms);
  if (outbox.refused > 0) add("failed", plural(outbox.refused, "refused row"), outbox.refused_rows[0]?.reason ?? "tried again every 30 seconds", outbox.refused);

  const backlog = outbox.backlog ?? 0;
  const wait_ms = outbox.oldest_age_ms ?? 0;
  if (wait_ms >= LONG_WAIT_MS) add("backlog", "Backlog", `${plural(backlog, "row")} waiting for up to ${duration(wait_ms)}`, backlog);
  return concerns;
}

/** The lag of a share group is its unfinished jobs, including those that are not due yet. Its queues say more. */
function ofGroup(group: GroupRow): Concern[] {
  const size = Math.max((group.lag_records ?? 0) / LAG_RECORDS, (group.lag_bytes ?? 0) / LAG_BYTES);
  if (group.type === "share" || size < 1) return [];
  const detail = `${lagText(group)} behind, with ${group.member_count === 0 ? "no members" : plural(group.member_count, "member")}`;
  return [{ kind: "lag", title: "Consumer lag", place: group.group, detail, path: ["groups", group.group], size }];
}

function ofSchedule({ topic, name, problem }: Schedule): Concern[] {
  if (problem === null) return [];
  return [{ kind: "problem", title: "Schedule held up", place: `${name} on ${topic}`, detail: problem, path: ["topics", topic, "schedules"], size: 0 }];
}
