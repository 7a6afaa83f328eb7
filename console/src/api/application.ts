/** The calls that only the screen of an application makes. They are apart so that the first page does not load them. */

import { call, query, segment } from "./client";
import { follow } from "./events";
import type { Outbox, RefusedRow } from "./outboxes";
import type { JobAction } from "./queues";
import { BY_ATTEMPTS, type FailureList, type FoundJob, type JobFilter, type Scope, type TaskHistory } from "./tasks";
import type { Job, ListedState, Schemas } from "./types";

export const getTaskList = (scope: Scope, signal: AbortSignal) => call<Schemas["TaskList"]>(`/tasks${query({ ...scope })}`, { signal });

export const getTasks = async (scope: Scope, signal: AbortSignal) => (await getTaskList(scope, signal)).tasks;

export const getTaskHistory = (scope: Scope, task: string, signal: AbortSignal) => call<TaskHistory>(`/tasks/history${query({ ...scope, task })}`, { signal });

export const getFailures = (scope: Scope, task: string, release: string, signal: AbortSignal) =>
  call<FailureList>(`/failures${query({ ...scope, task, release, attempts: "true" })}`, { signal });

/** A job that a search has found, as it is now. */
export async function getJobState(group: string, found: FoundJob, signal: AbortSignal): Promise<FoundJob> {
  const path = `/groups/${segment(group)}/queues/${segment(found.topic)}/jobs/${segment(found.id)}`;
  const { state, attempts, worker, error, time_ms, record, ended = null, waits_for = null } = await call<Job>(path, { signal });
  const enqueued_ms = record?.timestamp_ms ?? (found.ended ? null : found.time_ms);
  return {
    ...found,
    ...{ state, worker, ended, waits_for },
    attempts: ended?.attempts ?? attempts,
    error: error ?? ended?.error ?? null,
    time_ms: ended?.finished_ms ?? enqueued_ms,
    due_ms: state === "delayed" || state === "waiting" ? time_ms : null,
  };
}

/** What to do with the matches of a filter that are in some states. `topic` takes the place of the filter's queue. */
export interface JobChange {
  filter: JobFilter;
  topic: string | undefined;
  action: JobAction;
  states: ListedState[];
}

function bodyOf({ filter: { state, ...filter }, topic, states }: JobChange) {
  const fields = topic === undefined ? filter : { ...filter, queue: "", topic };
  return { ...Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== "")), states, retrying: BY_ATTEMPTS[state]?.retrying };
}

type Changed = Schemas["ChangedJobs"];

/** How many jobs `changeJobs` would change, the preview that limits it to those, and the matches in each of the `counted` states. */
export async function countJobs(change: JobChange, counted: ListedState[], signal: AbortSignal, onProgress = (_: Changed) => {}): Promise<Changed> {
  const isEmpty = change.states.length === 0;
  const body = { ...bodyOf(change), states: isEmpty ? null : change.states, dry_run: true, also_count: counted };
  const answer = await follow(`/jobs/${change.action}`, body, signal, onProgress);
  return isEmpty ? { ...answer, count: 0 } : answer;
}

export const changeJobs = (change: JobChange, confirmed: { preview: string; out_of_order?: true }, onProgress: (progress: Changed) => void) =>
  follow(`/jobs/${change.action}`, { ...bodyOf(change), ...confirmed }, new AbortController().signal, onProgress);

export type Tree = Schemas["TreeAnswer"];

const treePath = (group: string, root: string) => `/groups/${segment(group)}/trees/${segment(root)}`;

/** An empty `state` stands for all, and an empty `after` for the first page. */
export const getTrees = (group: string, state: string, after: string, signal: AbortSignal) =>
  call<Schemas["TreeList"]>(`/groups/${segment(group)}/trees${query({ state, after })}`, { signal });

export const getTree = (group: string, root: string, signal: AbortSignal) => call<Tree>(treePath(group, root), { signal });

/** The broker refuses a tree that has failed meanwhile, which could otherwise never be retried. */
export const cancelRunningTree = (group: string, root: string) => call<Tree>(`${treePath(group, root)}/cancel?if_state=running`, { method: "POST" });

/** Returns the number of jobs that were retried. A call that is repeated with the same `key` acts only once. */
export const retryTree = async (group: string, root: string, key: string) =>
  (await call<Schemas["JobCount"]>(`${treePath(group, root)}/retry`, { method: "POST", headers: { "Idempotency-Key": key } })).count;

const pathOf = ({ group, name }: Outbox) => `/groups/${segment(group)}/outboxes/${segment(name)}`;

/** Returns the number of rows that a relay has deleted. */
export const cancelRows = async (outbox: Outbox, rows: RefusedRow[]) =>
  (await call<Schemas["CancelledRows"]>(`${pathOf(outbox)}/cancel`, { method: "POST", body: { ids: rows.map(({ id }) => id) } })).count;

export const forgetOutbox = (outbox: Outbox) => call(pathOf(outbox), { method: "DELETE" });
