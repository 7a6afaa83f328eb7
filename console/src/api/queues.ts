/** The calls of the HTTP API for queues, their jobs and the settings of groups. */

import { withoutRepetition } from "../logic/decoded";
import { hideMarks } from "../logic/json";
import { fieldsOf } from "../logic/tasks";
import { call, query, Refusal, segment } from "./client";
import type { Job, JobPage, ListedState, Queue, QueueHistory, Schemas } from "./types";

/** Queues that one answer may hold, which is as many as a broker can have. */
const QUEUE_COUNT = 10_000;

export interface QueueName {
  group: string;
  topic: string;
}

const pathOf = ({ group, topic }: QueueName) => `/groups/${segment(group)}/queues/${segment(topic)}`;

/** All queues, or those of one topic. */
export const getQueues = async (signal: AbortSignal, topic?: string) =>
  (await call<Schemas["QueuePage"]>(`/queues${query({ topic, limit: QUEUE_COUNT })}`, { signal })).queues;

export const getQueuesOf = async (group: string, signal: AbortSignal) =>
  (await call<Schemas["QueuesAnswer"]>(`/groups/${segment(group)}/queues`, { signal })).queues;

export const getQueue = (queue: QueueName, signal?: AbortSignal) => call<Queue>(pathOf(queue), signal ? { signal } : {});

export const getHistory = (queue: QueueName, signal: AbortSignal) => call<QueueHistory>(`${pathOf(queue)}/history`, { signal });

export const setPaused = (queue: QueueName, paused: boolean) =>
  call<unknown>(`${pathOf(queue)}/${paused ? "pause" : "resume"}`, { method: "POST" });

const trimmed = (job: Job): Job => ({ ...job, record: job.record && withoutRepetition(job.record) });

export interface JobsQuery {
  state: ListedState;
  after: string;
  search?: string;
  limit?: number;
}

/** With a search, a page can be empty although more pages follow. */
export const getJobs = async (queue: QueueName, wanted: JobsQuery, signal: AbortSignal): Promise<JobPage> => {
  const page = await call<JobPage>(`${pathOf(queue)}/jobs${query({ ...wanted, decode: true })}`, { signal });
  return { ...page, jobs: page.jobs.map(trimmed) };
};

/** The keys for which the most jobs wait. */
export const getKeys = async (queue: QueueName, limit: number, signal: AbortSignal) =>
  (await call<Schemas["KeyList"]>(`${pathOf(queue)}/keys${query({ limit })}`, { signal })).keys;

export const resumeKey = (group: string, hash: string) => call<unknown>(`/groups/${segment(group)}/keys/${hash}/resume`, { method: "POST" });

export type Override = Schemas["OverrideLine"];

const limitsOf = (group: string) => `/groups/${segment(group)}/limits`;

export const getOverrides = async (group: string, signal: AbortSignal) => (await call<Schemas["OverrideList"]>(limitsOf(group), { signal })).overrides;

/** Without any number, this clears the override. */
export const setOverride = (group: string, { limit, ...numbers }: Override) =>
  call<unknown>(`${limitsOf(group)}/${segment(limit)}`, numbers.max_in_progress === null && numbers.rate === null ? { method: "DELETE" } : { method: "PUT", body: numbers });

/** A job with its result, progress and bookmark as JSON text, because parsing would round large numbers. */
export type JobWithTexts = Job & { resultText?: string | undefined; progressText?: string | undefined; bookmarkText?: string | undefined };

/** Parses a job, and keeps the JSON that users' code has written as text. */
function parseJob(text: string): JobWithTexts {
  const fields = fieldsOf(hideMarks(text));
  return { ...trimmed(JSON.parse(text) as Job), resultText: fields?.get("result"), progressText: fields?.get("progress"), bookmarkText: fields?.get("bookmark") };
}

export const getJob = (queue: QueueName, id: string, signal: AbortSignal) =>
  call<JobWithTexts>(`${pathOf(queue)}/jobs/${segment(id)}?decode=true&history=true`, { signal, parse: parseJob });

/** A page of the jobs that a job runs after, without the first `after` of them. */
export const getParents = (queue: QueueName, id: string, after: number, signal: AbortSignal) =>
  call<Schemas["ParentPage"]>(`${pathOf(queue)}/jobs/${segment(id)}/parents${query({ after })}`, { signal });

/** Enqueues a copy of a job that has ended. Each call makes another job. */
export const rerunJob = (queue: QueueName, id: string) => call<Schemas["NewJob"]>(`${pathOf(queue)}/jobs/${segment(id)}/rerun`, { method: "POST" });

export type JobAction = "retry" | "cancel";

/** `crypto.randomUUID` is missing on pages that are served without TLS. */
export const newIdempotencyKey = () => crypto.getRandomValues(new Uint32Array(4)).join("-");

/** `if_state` is the state that was shown: jobs in another state are refused. With `fresh`, they are retried without their bookmarks. */
export type ChosenJobs = { ids: string[]; if_state: ListedState; fresh?: true; out_of_order?: true };

/** Whether a retry was refused because later events of a job's key have been handled. `out_of_order` overrides that. */
export const isOvertaken = (error: unknown) => error instanceof Refusal && error.code === "JOB_OVERTAKEN";

/** Returns the number of jobs that were changed. A call that is repeated with the same `key` acts only once. */
export const changeJobs = async (queue: QueueName, action: JobAction, body: ChosenJobs, key: string) =>
  (await call<Schemas["JobCount"]>(`${pathOf(queue)}/jobs/${action}`, { method: "POST", body, headers: { "Idempotency-Key": key } })).count;

/**
 * Like `changeJobs`, but leaves out the jobs whose state no longer allows it. The members of cancelled trees count as `skipped`.
 *
 * The broker changes all or none, so a refused list is halved.
 */
export async function changeRemainingJobs(queue: QueueName, action: JobAction, body: ChosenJobs, key: string): Promise<{ count: number; skipped: number }> {
  const { ids } = body;
  try {
    return { count: await changeJobs(queue, action, body, key), skipped: 0 };
  } catch (error) {
    const code = error instanceof Refusal ? error.code : "";
    const hasCancelledTree = action === "retry" && code === "INVALID_JOB_REQUEST";
    if (!hasCancelledTree && !["JOB_FINISHED", "WRONG_JOB_STATE"].includes(code)) throw error;
    if (ids.length === 1) return { count: 0, skipped: Number(hasCancelledTree) };
    const half = Math.ceil(ids.length / 2);
    const first = await changeRemainingJobs(queue, action, { ...body, ids: ids.slice(0, half) }, key);
    const second = await changeRemainingJobs(queue, action, { ...body, ids: ids.slice(half) }, key);
    return { count: first.count + second.count, skipped: first.skipped + second.skipped };
  }
}

export const getGroupSettings = async (group: string, signal?: AbortSignal) =>
  (await call<Schemas["GroupSettingsAnswer"]>(`/groups/${segment(group)}/settings`, signal ? { signal } : {})).settings;

export const changeGroupSetting = (group: string, name: string, value: string | null) =>
  call<unknown>(`/groups/${segment(group)}/settings`, { method: "PATCH", body: { settings: { [name]: value } } });
