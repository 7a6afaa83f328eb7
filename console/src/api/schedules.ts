/** The call of the HTTP API that lists schedules. */

import { call, query } from "./client";
import type { Schemas } from "./types";

export type Schedule = Schemas["ScheduleAnswer"];

/** All schedules, or those of one topic. */
export async function getSchedules(signal: AbortSignal, topic?: string): Promise<Schedule[]> {
  const schedules: Schedule[] = [];
  for (let after: string | null = ""; after !== null; ) {
    const page: Schemas["SchedulePage"] = await call(`/schedules${query({ topic, after })}`, { signal });
    schedules.push(...page.schedules);
    after = page.next;
  }
  return schedules;
}
