/** The question whether to enqueue a copy of a job that has ended. */

import { prospectsOf } from "../../api/prospects";
import { rerunJob, type QueueName } from "../../api/queues";
import type { Job } from "../../api/types";
import { hasParents } from "../../logic/jobs";
import type { Prospect } from "../../logic/prospects";
import { lostJobAdvice } from "../../logic/tasks";
import { FormDialog } from "../../ui/form-dialog";
import { Notice } from "../../ui/page";
import { JobLink } from "./related-jobs";

/** The id of the new job, and what happens to it next if that could be found out. */
export interface Copy {
  id: string;
  prospect: Prospect | undefined;
}

interface Props {
  queue: QueueName;
  job: Job;
  onEnqueued: (copy: Copy) => void;
  onClose: () => void;
}

/** Asks first, and then lets the broker copy the job's message. The arguments never pass through the browser. */
export function RunAgain({ queue, job, onEnqueued, onClose }: Props) {
  const submit = async () => {
    const { id } = await rerunJob(queue, job.id);
    const [prospect] = await prospectsOf(queue.group, [{ topic: queue.topic, id }]);
    onEnqueued({ id, prospect });
  };
  return (
    <FormDialog title={`Run ${job.task} again?`} action="Run again" submit={submit} done="Enqueued a new job" isUnrepeatable ifUnknown={lostJobAdvice(job.task!)} onClose={onClose}>
      <p>A new job with the same arguments is enqueued now. The arguments cannot be edited.</p>
      {hasParents(job) && (
        <Notice tone="warn">
          This job had parents, but the new job has none. It gets no results from <code>parents()</code>, so its own result may differ.
        </Notice>
      )}
      {job.state === "failed" && job.in_queue && <p>Job {job.id} stays failed. To run that job itself, retry it instead.</p>}
    </FormDialog>
  );
}

/** Links to a copy, and says why the copy had not started right afterwards. */
export function CopyNotice({ queue, copy: { id, prospect } }: { queue: QueueName; copy: Copy }) {
  return (
    <Notice>
      <p>
        Enqueued again as <JobLink queue={queue} id={id} />.{prospect?.news && ` That job ${prospect.news}.`}
      </p>
    </Notice>
  );
}
