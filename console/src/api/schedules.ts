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

export type Neglect = "paused" | "no worker";

/** Those of the topics that have neither a running queue with a worker, nor a consumer group with a member, each with the reason. */
export async function getUnattended(topics: readonly string[], signal: AbortSignal): Promise<Map<string, Neglect>> {
  const unattended = new Map<string, Neglect>(topics.map((topic) => [topic, "no worker"]));
  for (const { topic, paused, worker_count } of await getQueues(signal)) {
    if (paused && unattended.has(topic)) unattended.set(topic, "paused");
    if (!paused && worker_count > 0) unattended.delete(topic);
  }

  const hasConsumers = async (topic?: string) => (await getGroups(signal, topic)).some((group) => group.type !== "share" && group.member_count > 0);
  if (unattended.size === 0 || !(await hasConsumers())) return unattended; // saves a request for each topic
  for (const topic of unattended.keys()) {
    if (await hasConsumers(topic)) unattended.delete(topic);
  }
  return unattended;
}
