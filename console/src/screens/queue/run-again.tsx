/** The question whether to enqueue a copy of a job that has ended. */

import { rerunJob, type QueueName } from "../../api/queues";
import type { Job } from "../../api/types";
import { FormDialog } from "../../ui/form-dialog";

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
    <FormDialog title={`Run ${job.task} again?`} action="Run again" submit={submit} done="Enqueued a new job" onClose={onClose}>
      <p>A new job with the same arguments is enqueued now. The arguments cannot be edited.</p>
      {job.state === "dead" && <p>Job {job.id} stays failed. To run that job itself, retry it instead.</p>}
    </FormDialog>
  );
}
