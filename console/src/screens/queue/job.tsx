/** One job in a dialog: its present state, its progress or result, its last error with the traceback, its parents, its history and its message. */

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { brokerNow } from "../../api/clock";
import { getOriginal } from "../../api/prospects";
import { getJob, type JobWithTexts, type QueueName } from "../../api/queues";
import type { Job, JobRecord, ListedState } from "../../api/types";
import { ago, count, span, timestamp } from "../../logic/format";
import { hasParents, isBeingCancelled, isTaskQueue, partsOfError } from "../../logic/jobs";
import { canRunAgain } from "../../logic/tasks";
import { useResource } from "../../resource";
import { useMayUseTopic } from "../../session";
import { Button } from "../../ui/controls";
import { CopyButton } from "../../ui/copy";
import { Dialog } from "../../ui/dialog";
import { Facts, Notice, Problem, Waiting } from "../../ui/page";
import { save } from "../../ui/save";
import { tasksLink } from "../tasks/links";
import { Contents } from "../topic/message";
import { PayloadView } from "../topic/payload-view";
import { actionsOf, Confirm } from "./job-actions";
import { JobLink, Parents, WithJobLinks } from "./related-jobs";
import { CopyNotice, RunAgain, type Copy } from "./run-again";
import { StateBadge } from "./state-badge";
import { summaryFacts } from "./summary";

/** How often a job is asked for again. A job that has left its queue does not change. */
const refreshMsOf = (job: Job) => (!job.in_queue ? undefined : job.worker ? 1000 : 3000);

const ATTEMPTS_SHOWN = 100;

/** What a job's time means in each state. */
export const TIMES: Record<ListedState, string> = { ready: "Ready since", delayed: "Due", waiting: "Due", running: "Started", failed: "Failed" };

const timeLabelOf = (job: Job) => (!job.in_queue ? "Ended" : isBeingCancelled(job) ? TIMES.running : TIMES[job.state as ListedState]);

interface JobProps {
  queue: QueueName;
  id: string;
  /** The job as a list has it, which is shown until the broker answers. */
  listed: Job | undefined;
  buttons: (job: Job) => ComponentChildren[];
  onClose: () => void;
}

/** A job with the buttons that its state allows. The dialog gives way to the question that a button asks. */
export function JobDialog({ queue, id, listed, buttons, onClose }: JobProps) {
  const refresh_ms = useSignal<number | undefined>(3000);
  const load = async (signal: AbortSignal) => {
    const found = await getJob(queue, id, signal);
    refresh_ms.value = refreshMsOf(found);
    return found;
  };
  const { data, error, reload } = useResource(id, load, refresh_ms.value);
  const job = data.value ?? listed;
  const actions = job ? buttons(job) : [];

  const restartedState = useSignal<ListedState | null>(null); // as it was shown when the button was pressed
  const isCopying = useSignal(false);
  const copy = useSignal<Copy | null>(null);
  const mayCopy = useMayUseTopic(job && canRunAgain(queue, job) ? queue.topic : undefined, "read", "write");
  if (job && isCopying.value) return <RunAgain queue={queue} job={job} onEnqueued={(made) => (copy.value = made)} onClose={() => (isCopying.value = false)} />;
  if (job && restartedState.value) return <Confirm fresh action="retry" state={restartedState.value} ids={[job.id]} search="" queue={queue} onDone={reload} onClose={onClose} />;
  const mayChange = actions.length > 0;
  if (mayChange && job?.bookmark !== undefined && actionsOf(job).includes("retry")) {
    actions.unshift(
      <Button key="restart" onClick={() => (restartedState.value = job.state as ListedState)}>
        Start from the beginning…
      </Button>,
    );
  }
  if (mayCopy) {
    actions.unshift(
      <Button key="copy" onClick={() => (isCopying.value = true)}>
        Run again…
      </Button>,
    );
  }
  return (
    <Dialog title={(isTaskQueue(queue) && job?.task) || `Job ${job?.id ?? id}`} look="wide" actions={actions.length > 0 && actions} onClose={onClose}>
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      {copy.value && <CopyNotice queue={queue} copy={copy.value} />}
      {job ? <JobDetails queue={queue} job={job} /> : error.value === null && <Waiting />}
    </Dialog>
  );
}

function JobDetails({ queue, job }: { queue: QueueName; job: JobWithTexts }) {
  const { ended, record } = job;
  const when = (time_ms: number | null | undefined) => time_ms && time_ms > 0 && `${timestamp(time_ms)} (${ago(time_ms, brokerNow())})`;
  const call: [string, ComponentChildren][] = record
    ? summaryFacts(record, isTaskQueue(queue) && !!job.task, job.uuid)
    : [
        ["Task", job.task],
        ["UUID", job.uuid],
      ];
  // Without an attempt, the error is the broker's reason, such as a parent that has failed.
  const whyNotStarted = ended && !ended.attempts && ended.error;
  const isOnlyWaiting = job.waits_for && (job.time_ms ?? 0) <= brokerNow();
  const facts: [string, ComponentChildren][] = [
    ["State", <StateBadge state={job.state} />],
    ["Waits for", job.waits_for && <WithJobLinks queue={queue} text={job.waits_for} />],
    ["Reason", whyNotStarted && <WithJobLinks queue={queue} text={whyNotStarted} />],
    ...call,
    ["Id", isTaskQueue(queue) && job.task && job.id],
    ["Enqueued by", job.enqueued_by && <JobLink queue={queue} id={job.enqueued_by} />],
    ["Tree", job.tree && <a href={tasksLink("jobs", { group: queue.group, queue: "" }, { tree: job.tree })}>{job.tree === job.uuid ? "all that this job has started" : "all members"}</a>],
    ["Duplicate of", ended?.duplicate_of && <JobLink queue={queue} id={ended.duplicate_of} />],
    ["Attempts", ended?.attempts ? count(ended.attempts) : job.in_queue && count(job.attempts)],
    ["Runs", runsOf(ended ?? job)],
    ["Enqueued", when(ended?.enqueued_ms ?? record?.timestamp_ms)],
    ["Last started", when(ended?.started_ms)],
    [timeLabelOf(job), !isOnlyWaiting && when(ended?.finished_ms ?? job.time_ms)],
    ["Duration", ended?.started_ms && span(ended.finished_ms - ended.started_ms)],
    ["Worker", job.worker ?? ended?.worker],
    ["Release", !job.worker && (job.history?.at(-1) ?? ended)?.release],
    ["Lock expires", when(job.lock_expires_ms)],
  ];
  const error = job.error ?? (ended?.outcome === "failed" ? ended.error : null);
  const whyWaiting = !job.waits_for && reasonsOf(job); // the facts have `waits_for`, with links
  const history = job.history ?? [];
  return (
    <div class="message job">
      <Facts facts={facts.filter(([, value]) => value)} />
      {job.state === "finished" && <Notice>This job has ended, and no record says how.</Notice>}
      {isBeingCancelled(job) && <Notice tone="warn">This job was cancelled, and its worker has yet to stop it. It will not be retried.</Notice>}
      {whyWaiting && (
        <Notice tone={job.snooze_reason ? "warn" : "plain"}>
          <p class="sentence">{whyWaiting}</p>
        </Notice>
      )}
      {job.bookmarkText !== undefined && <JsonPart title="Bookmark" text={job.bookmarkText} />}
      {job.progressText !== undefined && <JsonPart title="Progress" text={job.progressText} />}
      <Result job={job} />
      {error && !whyNotStarted && <LastError error={error} />}
      {ended?.unique && <Original queue={queue} merged={job} />}
      {hasParents(job) && <Parents queue={queue} job={job} />}
      {history.length > (ended ? 1 : 0) && <Attempts history={history} />}
      {job.record ? <Contents record={job.record} fileName={`job-${job.id}`} /> : job.in_queue && <Notice>Its message is no longer stored.</Notice>}
    </div>
  );
}

/** The result of a job, if it has one, and a warning if that is not what the task has returned. */
function Result({ job }: { job: JobWithTexts }) {
  const problem = job.result_problem ?? job.ended?.result_problem;
  return (
    <>
      {job.resultText !== undefined && <JsonPart title="Result" text={job.resultText} fileName={`result-${job.id}.json`} />}
      {problem && <Notice tone="warn">The job is done, but {problem}</Notice>}
    </>
  );
}

/** The state, the result and the error of the job that does the work of a merged call. */
function Original({ queue, merged }: { queue: QueueName; merged: JobWithTexts }) {
  const refresh_ms = useSignal<number | undefined>(3000);
  const load = async (signal: AbortSignal) => {
    const found = (await getOriginal(queue, merged, signal)).job;
    refresh_ms.value = refreshMsOf(found);
    return found;
  };
  const job = useResource(merged.id, load, refresh_ms.value).data.value;
  if (!job || job.task !== merged.task) return null; // all tasks of a queue share their deduplication ids
  return (
    <>
      <Notice>
        This call was merged into another job, which is <StateBadge state={job.state} />
      </Notice>
      <Result job={job} />
      {job.error && <LastError error={job.error} />}
    </>
  );
}

function Attempts({ history }: { history: JobRecord[] }) {
  return (
    <section aria-label="History">
      <header class="part-head">
        <h3>History</h3>
      </header>
      <ol class="attempts">
        {history.slice(-ATTEMPTS_SHOWN).map(({ outcome, attempts, started_ms, finished_ms, worker, error }, index) => (
          <li key={index}>
            <StateBadge state={outcome} />
            <div>
              <time>{timestamp(finished_ms)}</time>
              {started_ms && <span class="quiet">{` attempt ${attempts} took ${span(finished_ms - started_ms)} on ${worker}`}</span>}
              {error && (outcome === "retried" || outcome === "failed") && (
                <details>
                  <summary>{partsOfError(error).summary}</summary>
                  <pre class="payload">{error}</pre>
                </details>
              )}
            </div>
          </li>
        ))}
      </ol>
      {history.length > ATTEMPTS_SHOWN && <p class="field-note">Only the last {ATTEMPTS_SHOWN} attempts are shown.</p>}
    </section>
  );
}

function JsonPart({ title, text, fileName }: { title: string; text: string; fileName?: string }) {
  return (
    <section aria-label={title}>
      <header class="part-head">
        <h3>{title}</h3>
        <CopyButton text={() => text} what={title} />
        {fileName && <Button icon="download" look="quiet" label={`Download ${title.toLowerCase()}`} onClick={() => save(fileName, [text], "application/json")} />}
      </header>
      <PayloadView key={text} payload={text} look="json" search="" />
    </section>
  );
}

function LastError({ error }: { error: string }) {
  const { summary, traceback } = partsOfError(error);
  return (
    <section>
      <header class="part-head">
        <h3>Last error</h3>
        <CopyButton text={() => error} what="Error" />
      </header>
      <div class="failure">
        <p>{summary}</p>
        {traceback && (
          <pre class="payload" tabIndex={0}>
            {traceback}
          </pre>
        )}
      </div>
    </section>
  );
}

/** How often a job has started, if that is more often than its attempts say. */
function runsOf({ attempts = 0, snoozes = 0, interruptions = 0 }: Job | JobRecord): string | false {
  return snoozes + interruptions > 0 && `${count(attempts + snoozes + interruptions)} (${count(snoozes)} snoozed, ${count(interruptions)} interrupted)`;
}

/** Why a job has not started. The broker includes why it was put off only while the job is delayed. */
function reasonsOf(job: { state: string; wait_reason?: string | null; snooze_reason?: string | null }): string {
  const putOff = job.state !== "ready" && job.wait_reason ? null : job.snooze_reason;
  return [job.wait_reason, putOff].filter(Boolean).join("; ");
}
