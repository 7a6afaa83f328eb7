/** Retries or cancels the jobs that match a filter, after counting them. Jobs that come later are left alone. */

import { useSignal } from "@preact/signals";
import { getGroup } from "../../api/broker";
import { prospectsOf, sampleOfSearch } from "../../api/prospects";
import type { JobAction } from "../../api/queues";
import { changeJobs, countJobs } from "../../api/application";
import { BY_ATTEMPTS, type JobFilter, type TaskState } from "../../api/tasks";
import { plural, timestamp } from "../../logic/format";
import { retriedText, withProspects } from "../../logic/prospects";
import { useResource } from "../../resource";
import { FormDialog } from "../../ui/form-dialog";
import { Facts, Problem } from "../../ui/page";

const OFFERED: Record<JobAction, TaskState[]> = { retry: ["failed", "delayed", "waiting"], cancel: ["ready", "delayed", "waiting", "running", "failed"] };
const USUAL: Record<JobAction, TaskState[]> = { retry: ["failed"], cancel: ["ready", "delayed", "waiting"] };

const labelOf = (state: TaskState) => state.charAt(0).toUpperCase() + state.slice(1);

/** Empty if the filter allows several. A release or a failure means the failed jobs, unless the retrying ones are chosen. */
const stateOf = ({ state, release, failure }: JobFilter) => BY_ATTEMPTS[state]?.state ?? (state || (release || failure ? "failed" : ""));

/** The states of the jobs that are shown. Delayed jobs are often not meant to run yet, so a retry prefers failed ones. */
function firstStates(action: JobAction, shown: TaskState[]): TaskState[] {
  const offered = OFFERED[action].filter((state) => shown.includes(state));
  return offered.length === 0 || (action === "retry" && offered.includes("failed")) ? USUAL[action] : offered;
}

/** Whether an action applies to any of the jobs that a filter can find. */
export const applies = (action: JobAction, filter: JobFilter) => stateOf(filter) === "" || OFFERED[action].includes(stateOf(filter) as TaskState);

export const useMayChange = (group: string) => useResource(group, (signal) => getGroup(group, signal)).data.value?.operations.includes("read") ?? false;

interface Props {
  filter: JobFilter;
  /** Stands for the id of the filter's failure. */
  failureName?: string;
  /** The states of the jobs that the search has found so far. */
  shown?: TaskState[];
  action: JobAction;
  onDone: () => void;
  onClose: () => void;
}

export function ChangeJobs({ filter, failureName, shown = [], action, onDone, onClose }: Props) {
  const onlyState = stateOf(filter) as TaskState | "";
  const isRetrying = filter.state === "retrying";
  const states = useSignal(onlyState ? [onlyState] : firstStates(action, isRetrying ? ["ready", "delayed"] : shown));
  const offered = OFFERED[action].filter((state) => !isRetrying || state !== "failed");
  const toggle = (state: TaskState) => (states.value = states.value.includes(state) ? states.value.filter((each) => each !== state) : [...states.value, state]);

  // A count is only ever used with the states for which it was made.
  const chosen = states.value;
  const { data, error, reload } = useResource(chosen.join(), async (signal) => ({ chosen, ...(await countJobs(filter, action, chosen, signal)) }));
  const counted = data.value?.chosen === chosen ? data.value : null;

  const submit = async () => {
    try {
      const sample = action === "retry" ? await sampleOfSearch(filter, chosen) : [];
      const changed = await changeJobs(filter, action, chosen, counted!.preview!);
      if (action === "cancel") return `Cancelled ${plural(changed, "job")}`;
      const prospects = changed > 0 ? await prospectsOf(filter.group, sample) : [];
      return withProspects(retriedText(plural(changed, "job"), prospects), prospects);
    } catch (failure) {
      reload();
      throw failure;
    }
  };

  const verb = action === "retry" ? "Retry" : "Cancel";
  const jobs = counted === null ? "jobs" : plural(counted.count, "job");
  return (
    <FormDialog
      title={`${verb} ${jobs}?`}
      action={`${verb} ${jobs}`}
      dismiss="Close"
      danger={action === "cancel"}
      disabled={!counted?.count}
      submit={submit}
      done={(text) => text}
      onDone={onDone}
      onClose={onClose}
    >
      <Facts facts={factsOf(filter, failureName ?? filter.failure, filter.state || onlyState)} />
      {onlyState === "" && (
        <fieldset class="task-states">
          <legend class="unseen">States</legend>
          {offered.map((state) => (
            <label key={state}>
              <input type="checkbox" checked={chosen.includes(state)} onChange={() => toggle(state)} /> {labelOf(state)}
            </label>
          ))}
        </fieldset>
      )}
      {error.value !== null ? <Problem error={error.value} onRetry={reload} /> : <p role="status">{effectOf(action, counted?.count)}</p>}
      {action === "retry" && !isRetrying && (filter.release || filter.failure) && (
        <p class="field-note">A job that has failed because of its parent has no release, and is in a group of its own. Retry that group after the parents.</p>
      )}
    </FormDialog>
  );
}

function factsOf(filter: JobFilter, failure: string, state: string): [string, string][] {
  const time = (time_ms: number | null) => (time_ms === null ? "" : timestamp(time_ms).slice(0, -4));
  const facts: [string, string][] = [
    ["Task", filter.task || "any"],
    ["Queue", filter.queue || "any"],
    ["State", state],
    ["Failure", failure],
    ["Release", filter.release || (state === "failed" ? "any" : "")],
    ["Schedule", filter.schedule],
    ["Argument", filter.argument],
    ["Words", filter.search],
    ["From", time(filter.since_ms)],
    ["Until", time(filter.until_ms)],
  ];
  return facts.filter(([, value]) => value !== "");
}

function effectOf(action: JobAction, count: number | undefined): string {
  if (count === undefined) return "Counting…";
  if (count === 0) return "The queues hold no such job.";
  const effect = action === "retry" ? "They become ready now, unless they wait for a key or a parent. Failed ones start again with their first attempt." : "They will not run, and running ones are told to stop.";
  return `${effect} Jobs that arrive or fail after this count are left alone.`;
}
