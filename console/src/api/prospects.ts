/** Finds out what happens next to jobs that were just started or retried. Nothing here fails: what cannot be looked up is left out. */

import { isUuid, queueName } from "../logic/jobs";
import { newsOf, type Prospect } from "../logic/prospects";
import { getJob, getQueue, getQueues, getQueuesOf, type JobWithTexts, type QueueName } from "./queues";
import { BY_ATTEMPTS, findJob, searchJobs, type JobFilter, type TaskState } from "./tasks";
import type { StoredAt } from "./types";

/** How many retried jobs are looked at, for each queue and state. */
const SAMPLE_SIZE = 5;
const TIMEOUT_MS = 5000;

export interface JobRef {
  topic: string;
  id: string;
}

/** The results of some lookups, or none if they fail or take long. */
const orNone = <T>(look: (signal: AbortSignal) => Promise<T[]>) => look(AbortSignal.timeout(TIMEOUT_MS)).catch((): T[] => []);

/** The first of some jobs of a queue. */
export const sampleOf = ({ topic }: QueueName, ids: string[]): JobRef[] => ids.slice(0, SAMPLE_SIZE).map((id) => ({ topic, id }));

/** Some of the jobs that match a filter, from each queue. Call it before a retry changes their state. */
export const sampleOfSearch = (filter: JobFilter, states: TaskState[]) =>
  orNone<JobRef>(async (signal) => {
    const withJobs = (await getQueuesOf(filter.group, signal)).filter((queue) => queue.failed + queue.delayed + queue.waiting > 0);
    const queues = filter.queue ? [filter.queue] : withJobs.map(queueName);
    const searched = BY_ATTEMPTS[filter.state] ? [filter.state] : states;
    const pages = await Promise.all(queues.flatMap((queue) => searched.map((state) => searchJobs({ ...filter, queue, state }, "", signal, SAMPLE_SIZE))));
    return pages.flatMap((page) => page.jobs).filter((job) => states.includes(job.state));
  });

/** The job that does the work of `job`. That is `job` itself unless it was merged. */
export async function getOriginal(queue: QueueName, job: JobWithTexts, signal: AbortSignal) {
  let found = job;
  let topic = queue.topic;
  while (found.ended?.unique && found.ended.duplicate_of) {
    const id: string = found.ended.duplicate_of;
    if (isUuid(id)) topic = (await findJob(queue.group, id, signal)).topic;
    found = await getJob({ group: queue.group, topic }, id, signal);
  }
  return { queue: { group: queue.group, topic }, job: found };
}

async function prospectOf(queue: QueueName, id: string, signal: AbortSignal): Promise<Prospect> {
  const own = await getJob(queue, id, signal);
  const original = await getOriginal(queue, own, signal).catch(() => ({ queue, job: own }));
  const { job } = original;
  const described = job.state === "delayed" || job.state === "waiting" ? await getQueue(original.queue, signal).catch(() => null) : null;
  return { id, mergedInto: job === own ? null : (job.uuid ?? job.id), ...newsOf(job, described) };
}

export async function prospectsOf(group: string, jobs: readonly JobRef[]): Promise<Prospect[]> {
  const found = await Promise.all(jobs.map(({ topic, id }) => orNone(async (signal) => [await prospectOf({ group, topic }, id, signal)])));
  return found.flat();
}

/** For a message that is a job of each group with a queue for its topic. */
export const prospectsInAllQueues = (topic: string, { partition, offset }: StoredAt) =>
  orNone(async (signal) => {
    const queues = await getQueues(signal, topic);
    const found = await Promise.all(queues.map(({ group }) => prospectsOf(group, [{ topic, id: `${partition}-${offset}` }])));
    return found.flat();
  });
