/** The calls of the HTTP API that cover all queues of an application. */

import { call, query, segment } from "./client";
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
  /** The hash of an exclusive key, or of a key of a limit. */
  key: string;
  /** The uuid of the root of a tree. */
  tree: string;
}

export const NO_FILTER = { task: "", state: "", search: "", since_ms: null, until_ms: null, release: "", failure: "", schedule: "", argument: "", key: "", tree: "" };

/** The console offers these two like states. To the broker, they are a filter. */
export const BY_ATTEMPTS: Record<string, { state: string; retrying: boolean } | undefined> = {
  retrying: { state: "", retrying: true },
  "delayed, not retrying": { state: "delayed", retrying: false },
};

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
