/** Retrying and cancelling jobs: what each state allows, and the question that comes first. */

import { useState } from "preact/hooks";
import { prospectsOf, sampleOf } from "../../api/prospects";
import { changeJobs, changeRemainingJobs, newIdempotencyKey, type JobAction, type QueueName } from "../../api/queues";
import type { Job, JobState, ListedState } from "../../api/types";
import { plural } from "../../logic/format";
import { isTaskQueue } from "../../logic/jobs";
import { erasedLetters } from "../../logic/losses";
import { retriedText, skippedText, withProspects } from "../../logic/prospects";
import { FormDialog, type Report } from "../../ui/form-dialog";
import { useOutOfOrder } from "./out-of-order";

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
  ids: string[];
  /** The text by which these jobs were found, or "". */
  search: string;
  /** Why the broker has refused to retry these jobs out of order, if it has been asked already. */
  overtaken?: string;
}

interface ConfirmProps extends Question {
  queue: QueueName;
  /** Whether the jobs lose their bookmarks. */
  fresh?: true;
  onDone: () => void;
  onClose: () => void;
}

export function Confirm({ action, state, ids, search, overtaken, queue, fresh, onDone, onClose }: ConfirmProps) {
  const isOne = ids.length === 1;
  const what = isOne ? `job ${ids[0]}` : plural(ids.length, "job");
  const verb = fresh ? "Restart" : verbOf(action, state);
  const [key] = useState(newIdempotencyKey); // after a lost response, the button repeats the same request
  const outOfOrder = useOutOfOrder(overtaken);
  const change = async (consent: { out_of_order?: true }) => {
    const body = { ids, if_state: state, ...consent, ...(fresh && { fresh }) };
    return isOne ? { count: await changeJobs(queue, action, body, key), skipped: 0 } : changeRemainingJobs(queue, action, body, key);
  };
  const submit = async (): Promise<Report | null> => {
    const answer = await outOfOrder.send(change);
    if (answer === null) return null;
    const { count: changed, skipped } = answer;
    const prospects = action === "retry" && changed > 0 && skipped === 0 ? await prospectsOf(queue.group, sampleOf(queue, ids)) : [];

    const jobs = isOne && changed === 1 ? what : plural(changed, "job");
    const missed = ids.length - changed - skipped;
    const parts = [
      action === "cancel" ? `Cancelled ${jobs}` : retriedText(jobs, prospects),
      missed > 0 && `${plural(missed, "job was", "jobs were")} no longer ${state}`,
      skipped > 0 && skippedText(skipped),
    ];
    const text = withProspects(parts.filter(Boolean).join("; "), prospects);
    return changed < ids.length ? { warning: text } : text;
  };
  return (
    <FormDialog
      title={`${verb} ${what}?`}
      action={`${verb} ${what}`}
      dismiss="Close"
      danger={action === "cancel"}
      {...outOfOrder.question}
      submit={submit}
      done={(report) => report}
      ifUnknown="The request may have been carried out. You can send it again, since it acts only once."
      onDone={onDone}
      onClose={onClose}
    >
      {outOfOrder.notice}
      {search !== "" && <p class="sentence">Found by searching for “{search}”, which also matches parts of values.</p>}
      {fresh && <p>Its bookmark is deleted, so it repeats all its work.</p>}
      {state === "running" ? (
        <p>Its worker is told to stop it, and it will not be retried. What it has done so far is not undone.</p>
      ) : action === "cancel" ? (
        <p>
          The workers of this group will never get {isOne ? "it" : "them"}, and other groups are not affected.{" "}
          {isTaskQueue(queue) ? erasedLetters(state === "failed" ? ids.length : 0) : "No messages are deleted."}
        </p>
      ) : (
        <p>
          {isOne ? "It becomes" : "They become"} ready now{state === "failed" && ", starting again with the first attempt"}. A job with a key or a parent may still have to wait
          for other jobs. Other groups are not affected.
        </p>
      )}
    </FormDialog>
  );
}
