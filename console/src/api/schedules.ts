/** The calls of the HTTP API that list and run schedules, and find out whether anyone handles their messages. */

import { getGroups } from "./broker";
import { call, query, segment } from "./client";
import { getQueues } from "./queues";
import type { Schemas } from "./types";

export type Schedule = Schemas["ScheduleAnswer"];

/** All schedules, or those of one topic. */
export async function getSchedules(signal: AbortSignal, topic?: string, messages?: true): Promise<Schedule[]> {
  const schedules: Schedule[] = [];
  for (let after: string | null = ""; after !== null; ) {
    const page: Schemas["SchedulePage"] = await call(`/schedules${query({ topic, after, messages })}`, { signal });
    schedules.push(...page.schedules);
    after = page.next;
  }
  return schedules;
}

/** Sends the message of a schedule once more. Returns where the message is stored. */
export const runSchedule = ({ topic, name }: Pick<Schedule, "topic" | "name">) =>
  call<Schemas["Placed"]>(`/topics/${segment(topic)}/schedules/${segment(name)}/run`, { method: "POST" });

/** Those of the topics that have neither a running queue with a worker, nor a consumer group with a member. */
export async function getUnattended(topics: readonly string[], signal: AbortSignal): Promise<Set<string>> {
  const unattended = new Set(topics);
  for (const queue of await getQueues(signal)) {
    if (queue.worker_count > 0 && !queue.paused) unattended.delete(queue.topic);
  }

  const hasConsumers = async (topic?: string) => (await getGroups(signal, topic)).some((group) => group.type !== "share" && group.member_count > 0);
  if (unattended.size === 0 || !(await hasConsumers())) return unattended; // saves a request for each topic
  for (const topic of unattended) {
    if (await hasConsumers(topic)) unattended.delete(topic);
  }
  return unattended;
}
