/** Retrying and cancelling jobs: what each state allows, and the question that comes first. */

import { changeJobs, type JobAction, type QueueName } from "../../api/queues";
import type { Job, JobState } from "../../api/types";
import { plural } from "../../logic/format";
import { FormDialog } from "../../ui/form-dialog";

export const ACTIONS: Record<Job["state"], JobAction[]> = {
  ready: ["cancel"],
  delayed: ["retry", "cancel"],
  running: [],
  dead: ["retry", "cancel"],
  finished: [],
};

/** A delayed job may never have been tried, so it is not "retried". */
export function verbOf(action: JobAction, state: Job["state"]): string {
  if (action === "cancel") return "Cancel";
  return state === "dead" ? "Retry" : "Run";
}

export interface Question {
  action: JobAction;
  state: JobState;
  /** Null for all jobs in the state. */
  ids: string[] | null;
}

interface ConfirmProps extends Question {
  queue: QueueName & Record<JobState, number>;
  onDone: () => void;
  onClose: () => void;
}

export function Confirm({ action, state, ids, queue, onDone, onClose }: ConfirmProps) {
  const isOne = ids?.length === 1;
  const what = ids === null ? `all ${state} jobs` : isOne ? `job ${ids[0]}` : plural(ids.length, "job");
  const verb = verbOf(action, state);
  return (
    <FormDialog
      title={`${verb} ${what}?`}
      action={`${verb} ${ids ? what : plural(queue[state], "job")}`}
      dismiss="Close"
      danger={action === "cancel"}
      submit={() => changeJobs(queue, action, ids ? { ids } : { states: [state] })}
      done={action === "cancel" ? `Cancelled ${what}` : `Made ${what} ready`}
      onDone={onDone}
      onClose={onClose}
    >
      {action === "cancel" ? (
        <p>The workers of this group will never get {isOne ? "it" : "them"}. No messages are deleted, and other groups are not affected.</p>
      ) : (
        <p>They become ready now{state === "dead" && ", and start again with their first attempt"}. Other groups are not affected.</p>
      )}
    </FormDialog>
  );
}
