/** The calls that only the screen of an application makes. They are apart so that the first page does not load them. */

import { call, query, segment } from "./client";
import type { Outbox, RefusedRow } from "./outboxes";
import type { JobAction } from "./queues";
import { BY_ATTEMPTS, type FailureList, type JobFilter, type Scope, type TaskHistory, type TaskState } from "./tasks";
import type { Schemas } from "./types";

export const getTaskList = (scope: Scope, signal: AbortSignal) => call<Schemas["TaskList"]>(`/tasks${query({ ...scope })}`, { signal });

export const getTasks = async (scope: Scope, signal: AbortSignal) => (await getTaskList(scope, signal)).tasks;

export const getTaskHistory = (scope: Scope, task: string, signal: AbortSignal) => call<TaskHistory>(`/tasks/history${query({ ...scope, task })}`, { signal });

export const getFailures = (scope: Scope, task: string, release: string, signal: AbortSignal) =>
  call<FailureList>(`/failures${query({ ...scope, task, release, attempts: "true" })}`, { signal });

function changeOf({ state, ...filter }: JobFilter, states: TaskState[]) {
  return { ...Object.fromEntries(Object.entries(filter).filter(([, value]) => value !== "")), states, retrying: BY_ATTEMPTS[state]?.retrying };
}

/** How many jobs `changeJobs` would change, and the preview that limits it to those. */
export const countJobs = async (filter: JobFilter, action: JobAction, states: TaskState[], signal: AbortSignal): Promise<Schemas["ChangedJobs"]> =>
  states.length === 0 ? { count: 0 } : call(`/jobs/${action}`, { method: "POST", body: { ...changeOf(filter, states), dry_run: true }, signal });

/** Returns the number of jobs that were changed. */
export const changeJobs = async (filter: JobFilter, action: JobAction, states: TaskState[], preview: string) =>
  (await call<Schemas["ChangedJobs"]>(`/jobs/${action}`, { method: "POST", body: { ...changeOf(filter, states), preview } })).count;

const pathOf = ({ group, name }: Outbox) => `/groups/${segment(group)}/outboxes/${segment(name)}`;

/** Returns the number of rows that a relay has deleted. */
export const cancelRows = async (outbox: Outbox, rows: RefusedRow[]) =>
  (await call<Schemas["CancelledRows"]>(`${pathOf(outbox)}/cancel`, { method: "POST", body: { ids: rows.map(({ id }) => id) } })).count;

export const forgetOutbox = (outbox: Outbox) => call(pathOf(outbox), { method: "DELETE" });
