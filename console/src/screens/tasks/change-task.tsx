/** Retries or cancels all jobs of a task that are in the chosen states. */

import { useSignal } from "@preact/signals";
import type { JobAction } from "../../api/queues";
import { changeTask, type Scope, type TaskState } from "../../api/tasks";
import { plural } from "../../logic/format";
import { FormDialog } from "../../ui/form-dialog";

const OFFERED: Record<JobAction, TaskState[]> = { retry: ["failed", "delayed", "waiting"], cancel: ["ready", "delayed", "waiting", "running", "failed"] };
const USUAL: Record<JobAction, TaskState[]> = { retry: ["failed"], cancel: ["ready", "delayed", "waiting"] };

const labelOf = (state: TaskState) => state.charAt(0).toUpperCase() + state.slice(1);

interface Props {
  scope: Scope;
  task: string;
  action: JobAction;
  onDone: () => void;
  onClose: () => void;
}

export function ChangeTask({ scope, task, action, onDone, onClose }: Props) {
  const states = useSignal(USUAL[action]);
  const toggle = (state: TaskState) => (states.value = states.value.includes(state) ? states.value.filter((each) => each !== state) : [...states.value, state]);
  const verb = action === "retry" ? "Retry" : "Cancel";
  return (
    <FormDialog
      title={`${verb} the jobs of this task?`}
      action={`${verb} jobs`}
      dismiss="Close"
      danger={action === "cancel"}
      disabled={states.value.length === 0}
      submit={() => changeTask(scope, task, action, states.value)}
      done={(changed) => (action === "cancel" ? `Cancelled ${plural(changed, "job")}` : `Made ${plural(changed, "job")} ready`)}
      onDone={onDone}
      onClose={onClose}
    >
      <p class="sentence">
        This applies to every job of <b>{task}</b> in {scope.queue ? `the queue ${scope.queue}` : "all queues"} that is in one of these states, whatever the
        other filters of the search are.
      </p>
      <fieldset class="task-states">
        <legend class="unseen">States</legend>
        {OFFERED[action].map((state) => (
          <label key={state}>
            <input type="checkbox" checked={states.value.includes(state)} onChange={() => toggle(state)} /> {labelOf(state)}
          </label>
        ))}
      </fieldset>
      <p>{action === "retry" ? "They become ready now. Failed jobs start again with their first attempt." : "They will not run. The workers of running jobs are told to stop them."}</p>
    </FormDialog>
  );
}
