/** Retrying and cancelling jobs: what each state allows, and the question that comes first. */

import { useRef, useState } from "preact/hooks";
import { prospectsOf, sampleOfQueue } from "../../api/prospects";
import { changeJobs, changeRemainingJobs, newIdempotencyKey, type JobAction, type QueueName } from "../../api/queues";
import type { Job, JobState, ListedState } from "../../api/types";
import { plural } from "../../logic/format";
import { retriedText, withProspects, type Prospect } from "../../logic/prospects";
import { FormDialog } from "../../ui/form-dialog";

/** What can be done with many jobs at once. */
export const ACTIONS: Record<ListedState, JobAction[]> = {
  ready: ["cancel"],
  delayed: ["retry", "cancel"],
  waiting: ["cancel"],
  running: [],
  failed: ["retry", "cancel"],
};

/** Running jobs are cancelled one at a time. A job that waits for others cannot be made to run. */
export function actionsOf(job: Job): JobAction[] {
  if (!job.in_queue || job.state === "cancelled") return [];
  return job.state === "running" ? ["cancel"] : ACTIONS[job.state as ListedState];
}

/** A delayed job may never have been tried, so it is not "retried". */
export function verbOf(action: JobAction, state: JobState): string {
  if (action === "cancel") return "Cancel";
  return state === "failed" ? "Retry" : "Run";
}

export interface Question {
  action: JobAction;
  state: ListedState;
  /** Null for all jobs in the state. */
  ids: string[] | null;
  /** The text by which these jobs were found, or "". */
  search: string;
}

interface ConfirmProps extends Question {
  /** The counts are needed if the question is about all jobs in a state. */
  queue: QueueName & Partial<Record<ListedState, number>>;
  /** Whether the jobs lose their bookmarks. */
  fresh?: true;
  onDone: () => void;
  onClose: () => void;
}

export function Confirm({ action, state, ids, search, queue, fresh, onDone, onClose }: ConfirmProps) {
  const isOne = ids?.length === 1;
  const what = ids === null ? `all ${state} jobs` : isOne ? `job ${ids[0]}` : plural(ids.length, "job");
  const verb = fresh ? "Restart" : verbOf(action, state);
  // After a lost response, the button repeats the same request, and keeps its label.
  const [key] = useState(newIdempotencyKey);
  const submittedCount = useRef<number | null>(null);
  const change = () => {
    if (ids === null) return changeJobs(queue, action, { states: [state] }, key);
    if (state === "running") return changeJobs(queue, action, { ids, running: true }, key);
    if (fresh) return changeJobs(queue, action, { ids, fresh }, key);
    return isOne ? changeJobs(queue, action, { ids }, key) : changeRemainingJobs(queue, action, ids, key);
  };
  const submit = async () => {
    submittedCount.current ??= queue[state] ?? 0;
    const sample = action === "retry" ? await sampleOfQueue(queue, state, ids) : [];
    const changed = await change();
    return { changed, prospects: changed > 0 ? await prospectsOf(queue.group, sample) : [] };
  };
  const outcome = ({ changed, prospects }: { changed: number; prospects: Prospect[] }) => {
    const jobs = isOne && changed === 1 ? what : plural(changed, "job");
    const skipped = (ids?.length ?? changed) - changed;
    const done = action === "cancel" ? `Cancelled ${jobs}` : retriedText(jobs, prospects);
    return withProspects(skipped > 0 ? `${done}; ${plural(skipped, "job was", "jobs were")} no longer ${state}` : done, prospects);
  };
  return (
    <FormDialog
      title={`${verb} ${what}?`}
      action={`${verb} ${ids ? what : plural(submittedCount.current ?? queue[state] ?? 0, "job")}`}
      dismiss="Close"
      danger={action === "cancel"}
      submit={submit}
      done={outcome}
      onDone={onDone}
      onClose={onClose}
    >
      {search !== "" && <p class="sentence">Found by searching for “{search}”.</p>}
      {fresh && <p>Its bookmark is deleted, so it repeats all its work.</p>}
      {state === "running" ? (
        <p>Its worker is told to stop it, and it will not be retried. What it has done so far is not undone.</p>
      ) : action === "cancel" ? (
        <p>The workers of this group will never get {isOne ? "it" : "them"}. No messages are deleted, and other groups are not affected.</p>
      ) : (
        <p>
          {isOne ? "It becomes" : "They become"} ready now{state === "failed" && ", starting again with the first attempt"}. A job with a key or a parent may still have to wait
          for other jobs. Other groups are not affected.
        </p>
      )}
    </FormDialog>
  );
}
