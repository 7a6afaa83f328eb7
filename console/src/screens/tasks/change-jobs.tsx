/** Retries or cancels the jobs that match a filter, after counting them. Jobs that come later are left alone. */

import { useSignal } from "@preact/signals";
import { useState } from "preact/hooks";
import { changeJobs, countJobs, getTree } from "../../api/application";
import { getGroup } from "../../api/broker";
import { isOutcomeUnknown, isPassing } from "../../api/client";
import { prospectsOf, sampleOfSearch } from "../../api/prospects";
import type { JobAction } from "../../api/queues";
import { BY_ATTEMPTS, type JobFilter } from "../../api/tasks";
import type { ListedState, Schemas } from "../../api/types";
import { count, listed, plural } from "../../logic/format";
import { isTaskQueue } from "../../logic/jobs";
import { erasedLetters } from "../../logic/losses";
import { retriedText, skippedText, withProspects } from "../../logic/prospects";
import { readingOf } from "../../logic/time";
import { useResource } from "../../resource";
import { useChangedAmount } from "../../ui/changed-amount";
import { FormDialog, type Report } from "../../ui/form-dialog";
import { Facts, Problem } from "../../ui/page";
import { useOutOfOrder } from "../queue/out-of-order";
import { JOB_STATES, STATES } from "../queue/queue-table";
import { ExactOffer, type ExactChoice } from "./exact-offer";

const OFFERED: Record<JobAction, ListedState[]> = { retry: ["failed", "delayed", "waiting"], cancel: JOB_STATES };
/** As in the commands. */
const USUAL: Record<JobAction, ListedState[]> = { retry: ["failed"], cancel: ["ready", "delayed", "waiting"] };

/** Empty if the filter allows several. A release or a failure means the failed jobs, unless the retrying ones are chosen. */
const stateOf = ({ state, release, failure }: JobFilter) => (BY_ATTEMPTS[state]?.state ?? (state || (release || failure ? "failed" : ""))) as ListedState | "";

/** The states that a filter can find in the queues, and those of them that an action begins with. */
function statesOf(action: JobAction, filter: JobFilter): { possible: ListedState[]; first: ListedState[] } {
  if (filter.state === "pending") return { possible: USUAL.cancel, first: action === "retry" ? ["delayed"] : USUAL.cancel };
  const only = stateOf(filter);
  if (only !== "") return { possible: [only], first: [only] };
  if (filter.state !== "retrying") return { possible: JOB_STATES, first: USUAL[action] };
  return { possible: JOB_STATES.filter((state) => state !== "failed"), first: action === "retry" ? ["delayed"] : USUAL.cancel };
}

/** Whether an action applies to any of the jobs that a filter can find. */
export const applies = (action: JobAction, filter: JobFilter) => statesOf(action, filter).possible.some((state) => OFFERED[action].includes(state));

export const useMayChange = (group: string) => useResource(group, (signal) => getGroup(group, signal)).data.value?.operations.includes("read") ?? false;

interface Props {
  filter: JobFilter;
  /** Limits the change to the queue of this topic. */
  topic?: string;
  /** Stands for the id of the filter's failure. */
  failureName?: string;
  action: JobAction;
  /** Takes the place of "Retry" or "Cancel". */
  verb?: string;
  /** For the offer to search for an exact argument instead of words. */
  exact?: ExactChoice;
  onDone: () => void;
  onClose: () => void;
}

export function ChangeJobs({ topic, failureName, action, verb = action === "retry" ? "Retry" : "Cancel", exact, onDone, onClose, ...props }: Props) {
  const [filter] = useState(props.filter); // the page behind the dialog may move on
  const { possible, first } = statesOf(action, filter);
  const states = useSignal(first);
  const outOfOrder = useOutOfOrder();
  const toggle = (state: ListedState) => {
    outOfOrder.forget();
    recounted.restart(null);
    states.value = states.value.includes(state) ? states.value.filter((each) => each !== state) : [...states.value, state];
  };

  // A count is only ever used with the states for which it was made.
  const chosen = states.value;
  const change = { filter, topic, action, states: chosen };
  const kept = useSignal<(Schemas["ChangedJobs"] & { chosen: ListedState[] }) | null>(null);
  const progress = useSignal<Schemas["ChangedJobs"] | null>(null);
  const onProgress = (report: Schemas["ChangedJobs"]) => void (progress.value = report.found == null ? null : report);
  const isBarred = useSignal(false);
  const { error, reload } = useResource(chosen.join(), async (signal) => {
    isBarred.value = action === "retry" && (await namesCancelledTree(filter, signal));
    if (isBarred.peek()) return;
    // A preview outlasts a restart and a login. A new one would cover jobs that nobody has seen.
    if (kept.peek()?.chosen !== chosen) kept.value = { chosen, ...(await countJobs(change, possible, signal, onProgress)) };
  });
  const counted = kept.value?.chosen === chosen && error.value === null && !isBarred.value ? kept.value : null;
  const shown = counted && plural(counted.count, "job");
  const recounted = useChangedAmount(shown);
  const matchesIn = (state: ListedState) => kept.value?.by_state?.[state] ?? 0;
  const left = listed(possible.filter((state) => !chosen.includes(state) && matchesIn(state) > 0).map((state) => plural(matchesIn(state), `${state} job`)));

  const send = async () => {
    try {
      return await outOfOrder.send((consent) => changeJobs(change, { preview: counted!.preview!, ...consent }, onProgress));
    } catch (failure) {
      progress.value = null;
      // After a lost answer or a login the same preview is sent again, which spares the jobs that came later.
      if (isOutcomeUnknown(failure) || isPassing(failure)) throw failure;
      kept.value = null;
      recounted.restart(shown);
      reload();
      throw failure;
    }
  };
  const submit = async (): Promise<Report | null> => {
    progress.value = null;
    const sample = action === "retry" ? await sampleOfSearch(filter, chosen) : [];
    const answer = await send();
    if (answer === null) return null;
    const { count: changed, skipped = 0 } = answer;
    const prospects = changed > 0 && skipped === 0 ? await prospectsOf(filter.group, sample) : [];

    const missed = counted!.count - changed - skipped;
    const parts = [
      action === "cancel" ? `Cancelled ${plural(changed, "job")}` : retriedText(plural(changed, "job"), prospects),
      missed > 0 && `${plural(missed, "job was", "jobs were")} no longer ${listed(chosen, "or")}`,
      skipped > 0 && skippedText(skipped),
      left && `left ${left}`,
    ];
    const text = withProspects(parts.filter(Boolean).join("; "), prospects);
    return missed > 0 || skipped > 0 ? { warning: text } : text;
  };

  const jobs = shown ?? "jobs";
  const report = progress.value;
  const found = report?.is_finding ? ` ${count(report.found ?? 0)} found so far` : "";
  const erasesLetters = action === "cancel" && (topic === undefined || isTaskQueue({ group: filter.group, topic }));
  return (
    <FormDialog
      title={`${verb} ${jobs}?`}
      action={`${verb} ${jobs}`}
      dismiss="Close"
      danger={action === "cancel"}
      {...outOfOrder.question}
      disabled={!counted?.count || recounted.needsConsent}
      submit={submit}
      progress={report && !report.is_finding ? { done: report.count, total: report.found ?? 0 } : null}
      done={(report) => report}
      ifUnknown="Some or all of these jobs may have been changed. You can send the request again, which covers only the jobs that were counted."
      onDone={onDone}
      onClose={onClose}
    >
      {outOfOrder.notice}
      {recounted.notice}
      <Facts facts={factsOf(filter, failureName ?? filter.failure, filter.state || stateOf(filter))} />
      {filter.search.trim() !== "" && exact && <ExactOffer change={change} total={counted?.count ?? null} {...exact} />}
      {possible.length > 1 && !isBarred.value && (
        <fieldset class="task-states">
          <legend class="unseen">States</legend>
          {OFFERED[action]
            .filter((state) => possible.includes(state))
            .map((state) => (
              <label key={state}>
                <input type="checkbox" checked={chosen.includes(state)} onChange={() => toggle(state)} /> {STATES[state]}{" "}
                {kept.value && <span class="quiet">({count(matchesIn(state))})</span>}
              </label>
            ))}
        </fieldset>
      )}
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      {error.value === null && (
        <div role="status" class="effects">
          {isBarred.value && <p>This tree was cancelled, so its members cannot be retried.</p>}
          {counted === null && !isBarred.value && (
            <p class="result">
              <progress aria-label="Count" /> Counting…{found}
            </p>
          )}
          {counted !== null && found && <p>Finding the jobs…{found}</p>}
          {counted?.count === 0 && <p>{chosen.length === 0 ? "Choose a state." : `The queues hold no ${listed(chosen, "or")} job that matches.`}</p>}
          {!!counted?.count && <p>{effectOf(action, chosen, matchesIn)}</p>}
          {!!counted?.count && action === "retry" && filter.tree === "" && <p>Members of cancelled trees are skipped.</p>}
          {!!counted?.count && erasesLetters && <p>{erasedLetters(chosen.includes("failed") ? matchesIn("failed") : 0)}</p>}
          {counted && left && (
            <p>
              <b>Left alone: {left}.</b>
            </p>
          )}
        </div>
      )}
      {action === "retry" && filter.state !== "retrying" && (filter.release || filter.failure) && (
        <p class="field-note">A job that has failed because of its parent has no release, and is in a group of its own. Retry that group after the parents.</p>
      )}
    </FormDialog>
  );
}

/** False also if the tree cannot be described, as for a user who may read only some of its queues. */
async function namesCancelledTree({ group, tree }: JobFilter, signal: AbortSignal): Promise<boolean> {
  if (tree === "") return false;
  const found = await getTree(group, tree, signal).catch(() => null);
  return found?.state === "cancelling" || found?.state === "cancelled";
}

function factsOf(filter: JobFilter, failure: string, state: string): [string, string][] {
  const time = (time_ms: number | null) => (time_ms === null ? "" : readingOf(time_ms));
  const facts: [string, string][] = [
    ["Task", filter.task || "any"],
    ["Queue", filter.queue || "any"],
    ["State", state],
    ["Failure", failure],
    ["Release", filter.release || (state === "failed" ? "any" : "")],
    ["Schedule", filter.schedule],
    ["Argument", filter.argument],
    ["Key", filter.key],
    ["Tree", filter.tree],
    ["Words", filter.search],
    ["From", time(filter.since_ms)],
    ["Until", time(filter.until_ms)],
  ];
  return facts.filter(([, value]) => value !== "");
}

/** Speaks only of the chosen states that have matches. */
function effectOf(action: JobAction, chosen: ListedState[], matchesIn: (state: ListedState) => number): string {
  const jobsIn = (state: ListedState) => chosen.includes(state) && matchesIn(state) > 0 && plural(matchesIn(state), `${state} job`);
  const [failed, delayed, running] = [jobsIn("failed"), jobsIn("delayed"), jobsIn("running")];
  const sentences =
    action === "cancel"
      ? ["The jobs will not run.", running && `The workers are told to stop ${running}.`]
      : [
          "The jobs become ready now, unless they wait for a key or a parent.",
          failed && "Failed jobs start again with their first attempt.",
          delayed && `That runs ${delayed} ahead of time.`,
        ];
  return [...sentences, "Jobs that arrive or fail after this count are left alone."].filter(Boolean).join(" ");
}
