/** The question whether to enqueue a copy of a job that has ended. */

import { rerunJob, type QueueName } from "../../api/queues";
import type { Job } from "../../api/types";
import { hasParents } from "../../logic/jobs";
import { lostJobAdvice } from "../../logic/tasks";
import { FormDialog } from "../../ui/form-dialog";
import { Notice } from "../../ui/page";

interface Props {
  queue: QueueName;
  job: Job;
  /** Gets the id of the new job. */
  onEnqueued: (id: string) => void;
  onClose: () => void;
}

/** Asks first, and then lets the broker copy the job's message. The arguments never pass through the browser. */
export function RunAgain({ queue, job, onEnqueued, onClose }: Props) {
  const submit = async () => onEnqueued((await rerunJob(queue, job.id)).id);
  return (
    <FormDialog title={`Run ${job.task} again?`} action="Run again" submit={submit} done="Enqueued a new job" ifUnknown={lostJobAdvice(job.task!)} onClose={onClose}>
      <p>A new job with the same arguments is enqueued now. The arguments cannot be edited.</p>
      {hasParents(job) && (
        <Notice tone="warn">
          This job had parents, but the new job has none. It gets no results from <code>parents()</code>, so its own result may differ.
        </Notice>
      )}
      {job.state === "dead" && <p>Job {job.id} stays failed. To run that job itself, retry it instead.</p>}
    </FormDialog>
  );
}
