/** The pages of a search, which are fetched until there is enough to show, and the later states of the jobs that it has found. */

import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { getJobState } from "../../api/application";
import { isMissing, loginNeeded } from "../../api/client";
import { searchJobs, type FoundJob, type JobFilter } from "../../api/tasks";
import { lostSince } from "../../link";

const WANTED_AT_ONCE = 50;
/** A search that finds nothing pauses after so many pages, each of which takes the broker up to half a second. */
const PAGES_AT_ONCE = 40;
/** How often a row in sight asks for its job, in the states that can still change. Each row takes a request. */
const FOLLOW_MS: Partial<Record<FoundJob["state"], number>> = { ready: 3000, running: 3000, delayed: 5000, waiting: 5000, failed: 15_000 };

interface Progress {
  jobs: FoundJob[];
  /** Null once the search is complete. */
  after: string | null;
  searched_to_ms: number | null;
  isRunning: boolean;
  error: unknown;
}

const START: Progress = { jobs: [], after: "", searched_to_ms: null, isRunning: true, error: null };

export const keyOf = (job: Pick<FoundJob, "topic" | "id">) => `${job.topic}/${job.id}`;

/** The search starts again when `question` changes. Without a filter there is none. */
export function useFoundJobs(question: string, filterOf: () => JobFilter | null) {
  const progress = useSignal(START);
  const filter = useRef<JobFilter | null>(null);
  const underWay = useRef<AbortController | null>(null);
  const update = (changes: Partial<Progress>) => (progress.value = { ...progress.peek(), ...changes });

  const stop = () => {
    underWay.current?.abort();
    update({ isRunning: false });
  };
  const resume = async () => {
    underWay.current?.abort();
    const { signal } = (underWay.current = new AbortController());
    const wanted = progress.peek().jobs.length + WANTED_AT_ONCE;
    update({ isRunning: true, error: null });
    try {
      for (let number = 0; number < PAGES_AT_ONCE; number += 1) {
        const { jobs, after } = progress.peek();
        if (filter.current === null || after === null || jobs.length >= wanted) break;
        const page = await searchJobs(filter.current, after, signal);
        if (signal.aborted) return;
        const unique = new Map([...jobs, ...page.jobs].map((job) => [keyOf(job), job]));
        update({ jobs: [...unique.values()], after: page.next, searched_to_ms: page.searched_to_ms ?? null });
      }
      update({ isRunning: false });
    } catch (error) {
      if (!signal.aborted) update({ isRunning: false, error });
    }
  };
  const restart = () => {
    filter.current = filterOf();
    progress.value = START;
    void resume();
  };

  const replace = (job: FoundJob) => update({ jobs: progress.peek().jobs.map((one) => (keyOf(one) === keyOf(job) ? job : one)) });

  useEffect(() => {
    restart();
    return () => underWay.current?.abort();
  }, [question]);
  return { ...progress.value, filter: filter.current, stop, resume, restart, replace };
}

/** Keeps the row of a job up to date while that row is in sight. The rows stay in their places, even if they no longer match. */
export function useFollowing(group: string, job: FoundJob, onChange: (job: FoundJob) => void): void {
  useEffect(() => {
    const every_ms = FOLLOW_MS[job.state];
    if (every_ms === undefined) return;
    const asking = new AbortController();
    let timer: ReturnType<typeof setTimeout>;
    const look = async () => {
      try {
        if (!document.hidden && lostSince.peek() === null && !loginNeeded.peek()) {
          const now = await getJobState(group, job, asking.signal);
          if (!asking.signal.aborted) onChange(now);
        }
      } catch (error) {
        if (isMissing(error)) return;
      }
      if (!asking.signal.aborted) timer = setTimeout(look, every_ms);
    };
    timer = setTimeout(look, every_ms);
    return () => {
      asking.abort();
      clearTimeout(timer);
    };
  }, [keyOf(job), job.state]);
}
