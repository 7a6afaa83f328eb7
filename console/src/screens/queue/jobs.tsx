/** The jobs of a queue in one state, a page at a time, with the buttons that retry and cancel them. */

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { words } from "../../api/client";
import { changeJobs, getJobs, type JobAction } from "../../api/queues";
import type { Job, JobState, Queue } from "../../api/types";
import { ago, count, plural, timestamp } from "../../logic/format";
import { useResource } from "../../resource";
import { Button } from "../../ui/controls";
import { Dialog } from "../../ui/dialog";
import { FormDialog } from "../../ui/form-dialog";
import { Grid, type Column } from "../../ui/grid";
import { Facts, Notice, Problem, Waiting } from "../../ui/page";
import { say } from "../../ui/toast";
import { Contents } from "../topic/message";
import { Value } from "../topic/message-list";

const REFRESH_MS = 3000;

const ABOUT: Record<JobState, { meaning: string; time: string; actions: JobAction[] }> = {
  ready: { meaning: "These jobs wait for a worker, or for an earlier job with the same key.", time: "Ready since", actions: ["cancel"] },
  delayed: { meaning: "These jobs wait for their due time or their next attempt.", time: "Due", actions: ["retry", "cancel"] },
  running: { meaning: "Workers hold these jobs. If a lock expires, its job is retried.", time: "Started", actions: [] },
  dead: { meaning: "These jobs were rejected or have failed their last attempt.", time: "Failed", actions: ["retry", "cancel"] },
};

/** A delayed job may never have been tried, so it is not "retried". */
function verbOf(action: JobAction, state: JobState): string {
  if (action === "cancel") return "Cancel";
  return state === "dead" ? "Retry" : "Run";
}

interface JobsProps {
  queue: Queue;
  state: JobState;
  mayChange: boolean;
  onChange: () => void;
}

export function Jobs({ queue, state, mayChange, onChange }: JobsProps) {
  /** The id after which each page starts, up to the one that is shown. */
  const cursors = useSignal<string[]>([""]);
  const after = cursors.value.at(-1)!;
  const { data, error, reload } = useResource(after, (signal) => getJobs(queue, state, after, signal), REFRESH_MS);
  const open = useSignal<Job | null>(null);
  const asking = useSignal<Question | null>(null);
  const failure = useSignal<string | null>(null);
  const page = data.value;
  const actions = mayChange ? ABOUT[state].actions : [];
  const changed = () => (reload(), onChange());

  const retry = async (job: Job) => {
    try {
      await changeJobs(queue, "retry", { ids: [job.id] });
      say(`Job ${job.id} is ready`);
    } catch (refusal) {
      failure.value = words(refusal);
    }
    changed();
  };
  const act = (action: JobAction, job: Job | null) => {
    open.value = failure.value = null;
    if (action === "retry" && job !== null) void retry(job);
    else asking.value = { action, job };
  };
  const buttons = (job: Job, look: "plain" | "quiet") =>
    actions.map((action) => (
      <Button key={action} look={look} onClick={() => act(action, job)}>
        {verbOf(action, state)}
        <span class={look === "quiet" ? "unseen" : undefined}> job {job.id}</span>
      </Button>
    ));

  return (
    <>
      <div class="toolbar">
        <p class="toolbar-text quiet">{queue[state] === 0 ? `No job is ${state}.` : ABOUT[state].meaning}</p>
        {queue[state] > 0 &&
          actions.map((action) => (
            <Button key={action} onClick={() => act(action, null)}>
              {verbOf(action, state)} all…
            </Button>
          ))}
      </div>
      {failure.value !== null && <Problem error={failure.value} />}
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      {page === null && error.value === null && <Waiting />}
      {page && page.jobs.length > 0 && (
        <Grid
          name={`jobs grid-${state}`}
          label="Jobs"
          columns={columnsOf(state, (job) => buttons(job, "quiet"))}
          rows={page.jobs}
          keyOf={(job) => job.id}
          onOpen={(job) => (open.value = job)}
          narrowRowHeight={state === "ready" ? 62 : 80}
        />
      )}
      {page && (page.next !== null || after !== "") && (
        <div class="pager">
          <Button disabled={after === ""} onClick={() => (cursors.value = cursors.value.slice(0, -1))}>
            Previous
          </Button>
          <Button disabled={page.next === null || page.next === after} onClick={() => (cursors.value = [...cursors.value, page.next!])}>
            Next
          </Button>
        </div>
      )}
      {open.value && (
        <Dialog title={`Job ${open.value.id}`} look="wide" actions={actions.length > 0 && buttons(open.value, "plain")} onClose={() => (open.value = null)}>
          <JobDetails job={open.value} />
        </Dialog>
      )}
      {asking.value && <Confirm {...asking.value} queue={queue} state={state} onDone={changed} onClose={() => (asking.value = null)} />}
    </>
  );
}

function columnsOf(state: JobState, buttons: (job: Job) => ComponentChildren): Column<Job>[] {
  const error: Column<Job> = { title: "Last error", name: "note", cell: (job) => job.error ?? <span class="none">–</span> };
  const worker: Column<Job> = { title: "Worker", name: "note", cell: (job) => job.worker };
  return [
    { title: "Job", name: "id", cell: (job) => job.id },
    { title: "Value", name: "value", cell: (job) => (job.record ? <Value record={job.record} search="" /> : <span class="none">no longer stored</span>) },
    state === "running" ? worker : error,
    { title: "Attempts", name: "attempts", end: true, cell: (job) => count(job.attempts) },
    { title: ABOUT[state].time, name: "time", end: true, cell: ({ time_ms }) => time_ms !== null && <time title={timestamp(time_ms)}>{ago(time_ms, Date.now())}</time> },
    ...(state === "running" ? [] : [{ title: "Actions", name: "actions", end: true, untitled: true, cell: buttons }]),
  ];
}

function JobDetails({ job }: { job: Job }) {
  const when = (time_ms: number | null) => time_ms && `${timestamp(time_ms)} (${ago(time_ms, Date.now())})`;
  const facts: [string, ComponentChildren][] = [
    ["Attempts", count(job.attempts)],
    [ABOUT[job.state].time, when(job.time_ms)],
    ["Worker", job.worker],
    ["Lock expires", when(job.lock_expires_ms)],
  ];
  return (
    <div class="message">
      <Facts facts={facts.filter(([, value]) => value)} />
      {job.error !== null && (
        <section>
          <header class="part-head">
            <h3>Last error</h3>
          </header>
          <p class="payload">{job.error}</p>
        </section>
      )}
      {job.record ? <Contents record={job.record} /> : <Notice>Its message is no longer stored.</Notice>}
    </div>
  );
}

interface Question {
  action: JobAction;
  /** Null for all jobs in the state. */
  job: Job | null;
}

interface ConfirmProps extends Question {
  queue: Queue;
  state: JobState;
  onDone: () => void;
  onClose: () => void;
}

function Confirm({ action, job, queue, state, onDone, onClose }: ConfirmProps) {
  const what = job ? `job ${job.id}` : `all ${state} jobs`;
  const verb = verbOf(action, state);
  return (
    <FormDialog
      title={`${verb} ${what}?`}
      action={`${verb} ${job ? what : plural(queue[state], "job")}`}
      dismiss="Close"
      danger={action === "cancel"}
      submit={() => changeJobs(queue, action, job ? { ids: [job.id] } : { states: [state] })}
      done={action === "cancel" ? `Cancelled ${what}` : `Made ${what} ready`}
      onDone={onDone}
      onClose={onClose}
    >
      {action === "cancel" ? (
        <p>The workers of this group will never get {job ? "it" : "them"}. No messages are deleted, and other groups are not affected.</p>
      ) : (
        <p>They become ready now{state === "dead" && ", and start again with their first attempt"}. Other groups are not affected.</p>
      )}
    </FormDialog>
  );
}
