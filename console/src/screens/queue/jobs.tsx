/** The jobs of a queue in one state, with a search and the buttons that retry and cancel them. */

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { words } from "../../api/client";
import { brokerNow } from "../../api/clock";
import { prospectsOf } from "../../api/prospects";
import { changeJobs, isOvertaken, newIdempotencyKey, type JobAction } from "../../api/queues";
import { NO_FILTER } from "../../api/tasks";
import type { Job, ListedState, Queue } from "../../api/types";
import { ago, compact, count, plural, timestamp } from "../../logic/format";
import { isBeingCancelled, isTaskQueue, namesJob, partsOfError, queueName } from "../../logic/jobs";
import { areReady, withProspects } from "../../logic/prospects";
import { useRested } from "../../resource";
import { remember } from "../../router";
import { useAction } from "../../ui/action";
import { Button, SearchBox } from "../../ui/controls";
import { Grid, type Column } from "../../ui/grid";
import { Empty, Notice, Problem, Waiting } from "../../ui/page";
import { say, warn } from "../../ui/toast";
import { ChangeJobs } from "../tasks/change-jobs";
import { Marked } from "../topic/payload-view";
import { JobDialog, TIMES } from "./job";
import { ACTIONS, actionsOf, Confirm, verbOf, type Question } from "./job-actions";
import { useJobPage, useJobSearch } from "./job-lists";
import { Summary } from "./summary";

const PRIORITIES_SHOWN = 3;
/** The broker keeps this many ready jobs in memory, and may not list those behind them. */
const READY_LISTED = 100_000;
const MEANINGS: Record<ListedState, string> = {
  ready: "Ready jobs wait for a worker, or for an earlier job with the same key.",
  delayed: "Delayed jobs wait for their due time or their next attempt.",
  waiting: "Waiting jobs wait for their parents, or for other jobs that hold their exclusive key.",
  running: "Workers hold the running jobs. If a lock expires, its job is retried.",
  failed: "Failed jobs were rejected or have no attempts left.",
};

interface JobsProps {
  queue: Queue;
  state: ListedState;
  /** The address can have a `search`, and the id of a `job` to open. */
  query: URLSearchParams;
  mayChange: boolean;
  onChange: () => void;
}

export function Jobs({ query, ...props }: JobsProps) {
  const text = useSignal(query.get("search") ?? "");
  const search = useRested(text.value);
  const open = useSignal(query.get("job"));
  const applied = useRef(query);
  useEffect(() => {
    if (applied.current === query) return;
    applied.current = query; // a link to this same tab was followed
    text.value = query.get("search") ?? "";
    open.value = query.get("job");
  }, [query]);
  useEffect(() => remember({ search, job: open.value ?? "" }), [search, open.value]);

  const typed = text.value.trim();
  const list = { ...props, search, isTyping: typed !== search, open: open.value, onOpen: (id: string | null) => (open.value = id) };
  const List = search === "" ? AllJobs : FoundJobs;
  return (
    <div class="jobs">
      <SearchBox
        label="Search jobs"
        hint="Search by id, content or error"
        value={text.value}
        onInput={(value) => (text.value = value)}
        onEnter={() => namesJob(typed) && (open.value = typed)}
      />
      {/* In a queue that was created again, the same ids name other jobs. */}
      <List key={props.queue.version} {...list} />
    </div>
  );
}

interface ListProps extends Omit<JobsProps, "query"> {
  search: string;
  /** Whether the list still belongs to an earlier text than the one in the search box. */
  isTyping: boolean;
  open: string | null;
  onOpen: (id: string | null) => void;
}

function AllJobs(props: ListProps) {
  const { queue, state, onChange } = props;
  const { jobs, error, reload, previous, next } = useJobPage(queue, state);
  return (
    <JobList {...props} jobs={jobs ?? []} status={state === "ready" && <Priorities queue={queue} />} onChanged={() => (reload(), onChange())}>
      {error !== null && <Problem error={error} onRetry={reload} />}
      {jobs === null && error === null && <Waiting />}
      {jobs?.length === 0 && !previous && (
        <Empty icon="queues" title={`No job is ${state}.`}>
          <p>{MEANINGS[state]}</p>
        </Empty>
      )}
      {(previous || next) && (
        <div class="pager">
          <Button disabled={!previous} onClick={() => previous?.()}>
            Previous
          </Button>
          <Button disabled={!next} onClick={() => next?.()}>
            Next
          </Button>
        </div>
      )}
    </JobList>
  );
}

/** The list is in the order of the topic, so urgent jobs may be on a later page. */
function Priorities({ queue: { priorities } }: { queue: Queue }) {
  return (
    <>
      {priorities.slice(0, PRIORITIES_SHOWN).map(({ priority, ready }) => (
        <span key={priority} class="chip">
          <b>{compact(ready)}</b> with priority {priority}
        </span>
      ))}
      {priorities.length > PRIORITIES_SHOWN && <span class="quiet">and {plural(priorities.length - PRIORITIES_SHOWN, "lower priority", "lower priorities")}</span>}
    </>
  );
}

function FoundJobs(props: ListProps) {
  const { queue, state, search, isTyping, onOpen, onChange } = props;
  const { jobs, after, isRunning, error, restart, resume, stop, drop } = useJobSearch(queue, state, search);
  const isPartial = state === "ready" && queue.ready > READY_LISTED;
  const status = (
    <>
      {namesJob(search) && !isTyping && <Button onClick={() => onOpen(search)}>Open job {search}</Button>}
      <span role="status" class="quiet">
        {count(jobs.length)} found{isRunning ? ", searching…" : after !== null && " so far"}
      </span>
      <Button look="quiet" onClick={isRunning ? stop : after === null ? restart : resume}>
        {isRunning ? "Stop" : after === null ? "Search again" : "Find more"}
      </Button>
    </>
  );
  return (
    <JobList {...props} jobs={jobs} status={status} onChanged={(ids) => (drop(new Set(ids)), onChange())}>
      {error !== null && <Problem error={error} onRetry={resume} />}
      {after === null && isPartial && (
        <Notice tone="warn">The search may have covered only the first {count(READY_LISTED)} ready jobs. You can open a later one by its id.</Notice>
      )}
      {jobs.length === 0 && after === null && !isPartial && (
        <Empty icon="search" title={`No ${state} job contains this text.`}>
          <p>The search looks at ids, keys, values, headers and errors.</p>
        </Empty>
      )}
    </JobList>
  );
}

interface JobListProps extends ListProps {
  jobs: Job[];
  /** Shown beside the search box. */
  status?: ComponentChildren;
  /** Called with the ids of the jobs that were retried or cancelled, or with null for all jobs. */
  onChanged: (ids: string[] | null) => void;
  /** Shown below the table. */
  children: ComponentChildren;
}

function JobList({ queue, state, search, isTyping, jobs, status, mayChange, open, onOpen, onChanged, children }: JobListProps) {
  const asking = useSignal<Question | null>(null);
  const changingAll = useSignal<JobAction | null>(null);
  const { run, isBusy, problem } = useAction();

  const retry = async (state: ListedState, id: string) => {
    let changed: number;
    try {
      changed = await changeJobs(queue, "retry", { ids: [id], if_state: state }, newIdempotencyKey());
    } catch (error) {
      if (!isOvertaken(error)) throw error;
      asking.value = { action: "retry", state, ids: [id], search: "", overtaken: words(error) };
      return;
    }
    const prospects = changed ? await prospectsOf(queue.group, [{ topic: queue.topic, id }]) : [];
    if (changed) say(withProspects(`Job ${id} ${areReady(prospects) ? "is ready" : "was retried"}`, prospects));
    else warn(`Job ${id} is no longer ${state}`);
    onChanged([id]);
  };
  const act = (action: JobAction, state: ListedState, ids: string[], search = "") => {
    onOpen(null);
    if (action === "retry" && ids.length === 1 && search === "") void run(() => retry(state, ids[0]!));
    else asking.value = { action, state, ids, search };
  };
  const buttons = (job: Job, look: "plain" | "quiet") =>
    (mayChange ? actionsOf(job) : []).map((action) => (
      <Button key={action} look={look} disabled={isBusy} onClick={() => act(action, job.state as ListedState, [job.id])}>
        {verbOf(action, job.state)}
        <span class={look === "quiet" ? "unseen" : undefined}> job {job.id}</span>
      </Button>
    ));
  const buttonForMany = (action: JobAction) => {
    const ids = jobs.filter((job) => actionsOf(job).includes(action)).map((job) => job.id);
    if (ids.length === 0) return null;
    return (
      <Button key={action} disabled={isTyping} onClick={() => (search ? act(action, state, ids, search) : (changingAll.value = action))}>
        {verbOf(action, state)} {search ? plural(ids.length, "job") : "all"}…
      </Button>
    );
  };
  const question = asking.value;

  return (
    <>
      <div class="jobs-status">{status}</div>
      <div class="actions">{mayChange && jobs.length > 0 && ACTIONS[state].map(buttonForMany)}</div>
      <div class="jobs-list">
        {problem && <Problem error={problem} />}
        {jobs.length > 0 && (
          <Grid
            name={`jobs grid-${state}`}
            label="Jobs"
            columns={columnsOf(state, isTaskQueue(queue), search, (job) => buttons(job, "quiet"))}
            rows={jobs}
            keyOf={(job) => job.id}
            onOpen={(job) => onOpen(job.id)}
            rowHeight={46}
            narrowRowHeight={state === "ready" ? 62 : 80}
          />
        )}
        {children}
      </div>
      {open !== null && namesJob(open) && (
        <JobDialog key={open} queue={queue} id={open} listed={jobs.find((job) => job.id === open)} buttons={(job) => buttons(job, "plain")} onClose={() => onOpen(null)} />
      )}
      {question && <Confirm {...question} queue={queue} onDone={() => onChanged(question.ids)} onClose={() => (asking.value = null)} />}
      {changingAll.value && (
        <ChangeJobs
          filter={{ ...NO_FILTER, group: queue.group, queue: queueName(queue), state }}
          topic={queue.topic}
          action={changingAll.value}
          verb={verbOf(changingAll.value, state)}
          onDone={() => onChanged(null)}
          onClose={() => (changingAll.value = null)}
        />
      )}
    </>
  );
}

function columnsOf(state: ListedState, hasTasks: boolean, search: string, buttons: (job: Job) => ComponentChildren): Column<Job>[] {
  const error: Column<Job> = {
    title: state === "failed" ? "Last error" : "Note",
    name: "note",
    cell: (job) => {
      const note = job.waits_for ? `waits for ${job.waits_for}` : (job.snooze_reason ?? job.error);
      return note === null ? <span class="none">–</span> : <Marked text={partsOfError(note).summary} found={search} />;
    },
  };
  const worker: Column<Job> = { title: "Worker", name: "note", cell: (job) => job.worker };
  const actions = (job: Job) => (isBeingCancelled(job) ? <span class="quiet">cancelled</span> : buttons(job));
  const value = ({ record, task }: Job) => (record ? <Summary message={record} isTask={hasTasks && !!task} search={search} /> : <span class="none">no longer stored</span>);
  const time = ({ time_ms }: Job) => !!time_ms && <time title={timestamp(time_ms)}>{ago(time_ms, brokerNow())}</time>;
  return [
    { title: "Job", name: "id", cell: (job) => job.id },
    { title: "Message", name: "value", cell: value },
    state === "running" ? worker : error,
    { title: "Attempts", name: "attempts", end: true, cell: (job) => count(job.attempts) },
    { title: TIMES[state], name: "time", end: true, cell: time },
    { title: "Actions", name: "actions", end: true, untitled: true, cell: actions },
  ];
}
