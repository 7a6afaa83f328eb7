/** The calls of the HTTP API that cover all queues of an application. */

import { call, query, segment } from "./client";
import type { JobAction } from "./queues";
import type { Schemas } from "./types";

export type TaskRow = Schemas["TaskLine"];
export type WorkerRow = Schemas["WorkerLine"];
export type FoundJob = Schemas["FoundJob"];
export type TaskState = FoundJob["state"];
export type FoundJobs = Schemas["FoundJobs"];
export type TaskHistory = Schemas["TaskHistory"];
export type FailureList = Schemas["FailureList"];
export type FailureGroup = Schemas["FailureGroup"];

/** An empty `queue` stands for all queues of the group. */
export interface Scope {
  group: string;
  queue: string;
}

export interface JobFilter extends Scope {
  task: string;
  /** Besides the states of jobs, one of `BY_ATTEMPTS`. */
  state: string;
  search: string;
  since_ms: number | null;
  until_ms: number | null;
  release: string;
  /** The id of a group of failed jobs. */
  failure: string;
  schedule: string;
  /** Such as `user_id=37`. */
  argument: string;
}

export const NO_FILTER = { task: "", state: "", search: "", since_ms: null, until_ms: null, release: "", failure: "", schedule: "", argument: "" };

/** The console offers these two like states. To the broker, they are a filter. */
export const BY_ATTEMPTS: Record<string, { state: string; retrying: boolean } | undefined> = {
  retrying: { state: "", retrying: true },
  "delayed, not retrying": { state: "delayed", retrying: false },
};

export const getTasks = async (scope: Scope, signal: AbortSignal) => (await call<Schemas["TaskList"]>(`/tasks${query({ ...scope })}`, { signal })).tasks;

export const getTaskHistory = (scope: Scope, task: string, signal: AbortSignal) => call<TaskHistory>(`/tasks/history${query({ ...scope, task })}`, { signal });

export const getFailures = (scope: Scope, task: string, release: string, signal: AbortSignal) =>
  call<FailureList>(`/failures${query({ ...scope, task, release, attempts: "true" })}`, { signal });

export const getWorkers = async (scope: Scope, signal: AbortSignal) =>
  (await call<Schemas["WorkerList"]>(`/workers${query({ ...scope })}`, { signal })).workers;

/** A page can be empty although more pages follow. */
export function searchJobs(filter: JobFilter, after: string, signal: AbortSignal, limit?: number) {
  const { state = filter.state, retrying = "" } = BY_ATTEMPTS[filter.state] ?? {};
  return call<FoundJobs>(`/jobs${query({ ...filter, state, retrying: String(retrying), after, limit })}`, { signal });
}

/** In whichever queue of the group it is. */
export const findJob = (group: string, uuid: string, signal: AbortSignal) =>
  call<Pick<FoundJob, "topic" | "id">>(`/groups/${segment(group)}/jobs/${segment(uuid)}`, { signal });

function changeOf({ state, ...filter }: JobFilter, states: TaskState[]) {
  return { ...Object.fromEntries(Object.entries(filter).filter(([, value]) => value !== "")), states, retrying: BY_ATTEMPTS[state]?.retrying };
}

/** How many jobs `changeJobs` would change, and the preview that limits it to those. */
export const countJobs = async (filter: JobFilter, action: JobAction, states: TaskState[], signal: AbortSignal): Promise<Schemas["ChangedJobs"]> =>
  states.length === 0 ? { count: 0 } : call(`/jobs/${action}`, { method: "POST", body: { ...changeOf(filter, states), dry_run: true }, signal });

/** Returns the number of jobs that were changed. */
export const changeJobs = async (filter: JobFilter, action: JobAction, states: TaskState[], preview: string) =>
  (await call<Schemas["ChangedJobs"]>(`/jobs/${action}`, { method: "POST", body: { ...changeOf(filter, states), preview } })).count;
