/** The button that runs a periodic task by hand. */

import { useSignal } from "@preact/signals";
import { getTasks } from "../../api/application";
import { prospectsOf } from "../../api/prospects";
import { runSchedule } from "../../api/schedules";
import type { Scope } from "../../api/tasks";
import { startedText } from "../../logic/prospects";
import { lostJobAdvice } from "../../logic/tasks";
import { useResource } from "../../resource";
import { useMayUseTopic } from "../../session";
import { Button } from "../../ui/controls";
import { FormDialog } from "../../ui/form-dialog";
import { keyOf } from "./found-jobs";
import { tasksLink } from "./links";

/** The button, and afterwards a link to the new job. Nothing if the task has no schedule, or the user may not enqueue the task. */
export function RunNow({ scope, task }: { scope: Scope; task: string }) {
  const schedule = useResource(task, (signal) => getTasks(scope, signal)).data.value?.find((row) => row.task === task)?.schedule;
  const mayRun = useMayUseTopic(schedule?.topic, "write");
  const isAsking = useSignal(false);
  const id = useSignal("");
  if (!schedule || !mayRun) return null;

  const submit = async () => {
    const { partition, offset } = await runSchedule(schedule);
    id.value = `${partition}-${offset}`;
    const [prospect] = await prospectsOf(scope.group, [{ topic: schedule.topic, id: id.value }]);
    return startedText(`Enqueued ${task}`, prospect);
  };
  return (
    <>
      {id.value && (
        <a class="button button-quiet" href={tasksLink("jobs", scope, { task, job: keyOf({ topic: schedule.topic, id: id.value }) })}>
          Open job {id.value}
        </a>
      )}
      <Button icon="play" onClick={() => (isAsking.value = true)}>
        Run now…
      </Button>
      {isAsking.value && (
        <FormDialog title={`Run ${task} now?`} action="Run now" submit={submit} done={(text) => text} isUnrepeatable ifUnknown={lostJobAdvice(task)} onClose={() => (isAsking.value = false)}>
          <p>One more job of this task is enqueued, unless the task is unique and already has a job that has not started. The next scheduled run stays as it is.</p>
        </FormDialog>
      )}
    </>
  );
}
