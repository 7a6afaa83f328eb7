/** What happens next to the jobs that a button has started or retried, in words. */

import type { Job, Queue } from "../api/types";
import { plural } from "./format";

/** More would not be read before the message is gone. */
const SENTENCES_MAX = 2;

export interface Prospect {
  id: string;
  /** The uuid or id of the job that does its work, if that is another. The other fields then describe that job. */
  mergedInto: string | null;
  /** Completes "the job ...", such as `has not started: ...`. Empty if the job has started. */
  news: string;
  /** Whether it is ready or has started. */
  isReady: boolean;
}

/** `queue` is needed for a delayed or waiting job, since the broker names a pause or a missing worker only once a job is ready. */
export function newsOf(job: Pick<Job, "state" | "wait_reason" | "ended">, queue: Pick<Queue, "paused" | "worker_count"> | null): Pick<Prospect, "news" | "isReady"> {
  if (job.state === "delayed" || job.state === "waiting") {
    const reasons = [job.wait_reason, queue?.paused && "its queue is paused", queue?.worker_count === 0 && "no worker serves its queue"];
    return { news: `has not started: ${reasons.filter(Boolean).join("; also, ")}`, isReady: false };
  }
  if (job.wait_reason) return { news: `has not started: ${job.wait_reason}`, isReady: true };
  if (job.ended && !job.ended.attempts) {
    const { duplicate_of, error, outcome } = job.ended;
    return { news: `will not run: ${duplicate_of ? `it is a duplicate of job ${duplicate_of}` : (error ?? outcome)}`, isReady: false };
  }
  return { news: "", isReady: true };
}

export const areReady = (prospects: readonly Prospect[]) => prospects.every((prospect) => prospect.isReady);

/** `jobs` is such as `3 jobs`. */
export const retriedText = (jobs: string, prospects: readonly Prospect[]) => (areReady(prospects) ? `Made ${jobs} ready` : `Retried ${jobs}`);

/** The message about one new job. `enqueued` is said unless the call was merged. */
export function startedText(enqueued: string, prospect: Prospect | undefined): string {
  const headline = prospect?.mergedInto ? `Merged the call into job ${prospect.mergedInto}` : enqueued;
  return prospect?.news ? `${headline}. That job ${prospect.news}.` : headline;
}

/** A headline, and a sentence for each of the first distinct prospects, except for jobs that have simply started. */
export function withProspects(headline: string, prospects: readonly Prospect[]): string {
  const idsByNews = new Map<string, string[]>();
  for (const { id, mergedInto, news } of prospects) {
    const text = mergedInto ? `was merged into job ${mergedInto}, which ${news || "has started"}` : news;
    if (text) idsByNews.set(text, [...(idsByNews.get(text) ?? []), id]);
  }
  const sentences = [...idsByNews].slice(0, SENTENCES_MAX).map(([text, ids]) => `Job ${ids[0]} ${text}${ids.length > 1 ? " (the same for others)" : ""}.`);
  return sentences.length === 0 ? headline : `${headline}. ${sentences.join(" ")}`;
}

/** For the members of cancelled trees, which a retry leaves as they are. */
export const skippedText = (count: number) => `skipped ${plural(count, "member of a cancelled tree", "members of cancelled trees")}`;
