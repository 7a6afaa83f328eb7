/** The two ways to list jobs: a page at a time, which is kept up to date, or everything that a search has found. */

import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { getJobs, type QueueName } from "../../api/queues";
import type { Job, ListedState } from "../../api/types";
import { useResource } from "../../resource";

const REFRESH_MS = 3000;
/** A search pauses whenever it has found so many more jobs. */
const FOUND_STEP = 100;

export function useJobPage(queue: QueueName, state: ListedState) {
  /** The id after which each page starts, up to the one that is shown. */
  const cursors = useSignal<string[]>([""]);
  const after = cursors.value.at(-1)!;
  const { data, error, reload } = useResource(after, (signal) => getJobs(queue, { state, after }, signal), REFRESH_MS);
  const next = data.value?.next ?? null;
  return {
    jobs: data.value?.jobs ?? null,
    error: error.value,
    reload,
    previous: after === "" ? null : () => (cursors.value = cursors.value.slice(0, -1)),
    next: next === null || next === after ? null : () => (cursors.value = [...cursors.value, next]),
  };
}

interface Found {
  jobs: Job[];
  /** Where the search continues; null once it has seen every job. */
  after: string | null;
  isRunning: boolean;
  error: unknown;
}

const NOTHING_YET: Found = { jobs: [], after: "", isRunning: true, error: null };

/** The broker examines a limited number of jobs for each request, so a search takes many of them in a long queue. */
export function useJobSearch(queue: QueueName, state: ListedState, search: string) {
  const found = useSignal(NOTHING_YET);
  const underWay = useRef<AbortController | null>(null);

  const run = async ({ jobs, after }: Found) => {
    underWay.current?.abort();
    const { signal } = (underWay.current = new AbortController());
    const wanted = jobs.length + FOUND_STEP;
    let error: unknown = null;
    try {
      while (after !== null && jobs.length < wanted) {
        found.value = { jobs, after, isRunning: true, error };
        const page = await getJobs(queue, { state, after, search }, signal);
        signal.throwIfAborted();
        [jobs, after] = [[...jobs, ...page.jobs], page.next];
      }
    } catch (failure) {
      error = failure;
    }
    if (!signal.aborted) found.value = { jobs, after, isRunning: false, error };
  };

  useEffect(() => {
    void run(NOTHING_YET);
    return () => underWay.current?.abort();
  }, [search]);

  return {
    ...found.value,
    restart: () => void run(NOTHING_YET),
    resume: () => void run(found.value),
    stop: () => {
      underWay.current?.abort();
      found.value = { ...found.value, isRunning: false };
    },
    /** Take out jobs that have left this state. */
    drop: (ids: ReadonlySet<string>) => {
      const rest = { ...found.value, jobs: found.value.jobs.filter((job) => !ids.has(job.id)) };
      if (rest.isRunning) void run(rest);
      else found.value = rest;
    },
  };
}
