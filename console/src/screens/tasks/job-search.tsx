/** The search of an application's jobs in all states, with the buttons that retry and cancel them. */

import { useSignal } from "@preact/signals";
import { useEffect, useId } from "preact/hooks";
import { brokerNow } from "../../api/clock";
import type { JobAction } from "../../api/queues";
import { getTasks } from "../../api/application";
import { BY_ATTEMPTS, findJob, type FoundJob, type JobFilter, type Scope } from "../../api/tasks";
import type { Job, ListedState } from "../../api/types";
import { ago, count, span, timestamp } from "../../logic/format";
import { isUuid, OTHER_TASKS, partsOfError } from "../../logic/jobs";
import { asStringArgument } from "../../logic/tasks";
import { parsePeriod, readingOf } from "../../logic/time";
import { useResource, useRested } from "../../resource";
import { remember } from "../../router";
import { Button, SearchBox, Select } from "../../ui/controls";
import { Grid, type Column } from "../../ui/grid";
import { Empty, Notice, Problem } from "../../ui/page";
import { TaskName } from "../../ui/task-name";
import { JobDialog } from "../queue/job";
import { actionsOf, Confirm, verbOf, type Question } from "../queue/job-actions";
import { StateBadge } from "../queue/state-badge";
import { Marked } from "../topic/payload-view";
import { applies, ChangeJobs, useMayChange } from "./change-jobs";
import { keyOf, useFollowing, useFoundJobs } from "./found-jobs";
import { TreeSection } from "./tree";

const STATES = ["pending", "ready", "delayed", ...Object.keys(BY_ATTEMPTS), "waiting", "running", "done", "failed", "cancelled", "expired", "duplicate", "acknowledged", "retried"];
const FIELDS = ["search", "argument", "task", "state", "since", "until", "release", "failure", "schedule", "key", "tree"] as const;
/** Only links set these. */
const LINKED_FIELDS = ["failure", "schedule", "key", "tree"] as const;

type Fields = Record<(typeof FIELDS)[number], string>;

const fieldsIn = (query: URLSearchParams) => Object.fromEntries(FIELDS.map((name) => [name, query.get(name) ?? ""])) as Fields;

/** Null if a time cannot be understood. */
function filterOf(scope: Scope, { task, release, since, until, ...others }: Fields): JobFilter | null {
  const { since_ms, until_ms, sinceProblem, untilProblem } = parsePeriod(since, until, brokerNow());
  return sinceProblem || untilProblem ? null : { ...scope, ...others, task: task.trim(), release: release.trim(), since_ms, until_ms };
}

export function JobSearch({ scope, query }: { scope: Scope; query: URLSearchParams }) {
  const typed = useSignal(fieldsIn(query));
  const open = useSignal(query.get("job"));
  useEffect(() => {
    typed.value = fieldsIn(query); // a link to this same tab was followed
    open.value = query.get("job");
  }, [query]);
  const question = useRested(JSON.stringify(typed.value));
  const fields = JSON.parse(question) as Fields;
  useEffect(() => remember({ ...scope, ...fields, job: open.value ?? "" }), [question, open.value]);

  const { filter, jobs, after, searched_to_ms, isRunning, error, stop, resume, restart, replace } = useFoundJobs(question, () => filterOf(scope, fields));
  const { sinceProblem, untilProblem } = parsePeriod(fields.since, fields.until, brokerNow());
  const isValid = !sinceProblem && !untilProblem;
  const mayChange = useMayChange(scope.group);
  const changing = useSignal<JobAction | null>(null);
  const change = (changes: Partial<Fields>) => (typed.value = { ...typed.value, ...changes });

  const asString = asStringArgument(fields.argument);
  const searchExactly = (argument: string) => {
    changing.value = null;
    change(argument ? { search: "", argument } : {});
    setTimeout(() => document.querySelector<HTMLElement>(".filter-argument")?.focus()); // once the dialog has given the focus back
  };

  return (
    <div class="job-search">
      {fields.tree !== "" && <TreeSection key={fields.tree} group={scope.group} root={fields.tree} mayChange={mayChange} onChange={restart} />}
      <Filters scope={scope} fields={typed.value} onChange={change} />
      {!isValid && <Notice tone="warn">{sinceProblem ? `From: ${sinceProblem}` : `Until: ${untilProblem}`}</Notice>}
      {isValid && filter && <PeriodNote filter={filter} />}
      {isValid && (
        <div class="toolbar">
          <span role="status" class="quiet">
            {count(jobs.length)} found{after !== null && " so far"}{searched_to_ms !== null && `, back to ${timestamp(searched_to_ms).slice(0, -4)}`}
            {isRunning && ", searching…"}
          </span>
          <div class="toolbar-text">
            <Button look="quiet" icon={isRunning ? "pause" : "refresh"} label={isRunning ? "Stop" : "Search again"} onClick={isRunning ? stop : restart} />
          </div>
          {isUuid(fields.search.trim()) && <OpenByUuid key={fields.search} group={scope.group} uuid={fields.search.trim()} onOpen={(place) => (open.value = place)} />}
          {mayChange && filter !== null && jobs.length > 0 && (
            <div class="actions">
              {applies("retry", filter) && <Button onClick={() => (changing.value = "retry")}>Retry matches…</Button>}
              {applies("cancel", filter) && <Button onClick={() => (changing.value = "cancel")}>Cancel matches…</Button>}
            </div>
          )}
        </div>
      )}
      {fields.release !== "" && fields.state === "" && (
        <Notice>These jobs have ended in the release. To find those with attempts left, choose the state retrying.</Notice>
      )}
      {error !== null && <Problem error={error} onRetry={resume} />}
      {jobs.length > 0 && (
        <Grid name="found" label="Jobs" columns={columnsOf(scope.group, fields.search, replace)} rows={jobs} keyOf={keyOf} onOpen={(job) => (open.value = keyOf(job))} rowHeight={54} narrowRowHeight={84} />
      )}
      {jobs.length === 0 && after === null && (
        <Empty icon="search" title="No matching jobs.">
          <p>Every word must occur in a job's arguments, its error or the name of its task. Jobs that have ended are found for as long as their records are kept.</p>
          {asString && (
            <>
              <p>Exact tells numbers and other JSON values from strings.</p>
              <Button onClick={() => change({ argument: asString })}>Search for {asString}</Button>
            </>
          )}
        </Empty>
      )}
      {isValid && after !== null && !isRunning && (
        <div class="pager">
          <Button onClick={resume}>Find older jobs</Button>
        </div>
      )}
      {open.value !== null && <OpenJob key={open.value} group={scope.group} place={open.value} mayChange={mayChange} onChange={restart} onClose={() => (open.value = null)} />}
      {changing.value && filter && <ChangeJobs filter={filter} exact={{ jobs, onChoose: searchExactly }} action={changing.value} onDone={restart} onClose={() => (changing.value = null)} />}
    </div>
  );
}

/** How the fields From and Until were read. */
function PeriodNote({ filter: { since_ms, until_ms } }: { filter: JobFilter }) {
  const parts = [since_ms !== null && `from ${readingOf(since_ms)}`, until_ms !== null && `until ${readingOf(until_ms)}`].filter(Boolean);
  return parts.length === 0 ? null : <p class="field-note sentence period-note">{parts.join(" ")}</p>;
}

function Filters({ scope, fields, onChange }: { scope: Scope; fields: Fields; onChange: (changes: Partial<Fields>) => void }) {
  const tasks = useResource("tasks", (signal) => getTasks(scope, signal)).data.value ?? [];
  const listId = useId();
  const input = (name: keyof Fields, label: string, hint: string, list?: string) => (
    <input
      class={`input filter-${name}`}
      aria-label={label}
      placeholder={hint}
      list={list}
      autocomplete="off"
      autocapitalize="none"
      spellcheck={false}
      value={fields[name]}
      onInput={(event) => onChange({ [name]: event.currentTarget.value })}
    />
  );
  return (
    <div class="toolbar filters">
      <SearchBox label="Search jobs" hint="Argument or error" value={fields.search} onInput={(search) => onChange({ search })} />
      {input("argument", "Exact argument", "Exact: user_id=37")}
      {input("task", "Task", "Any task", listId)}
      <datalist id={listId}>{tasks.map(({ task }) => task !== OTHER_TASKS && <option key={task} value={task} />)}</datalist>
      <Select label="State" value={fields.state} options={[["", "Any state"], ...STATES.map((state) => [state, state] as const)]} onChange={(state) => onChange({ state })} />
      {input("release", "Release", "Any release")}
      {input("since", "From", "From: 2h ago")}
      {input("until", "Until", "Until: 14:30")}
      {LINKED_FIELDS.filter((name) => fields[name] !== "").map((name) => (
        <Button key={name} icon="close" label={`Remove the filter ${filterText(name, fields)}`} onClick={() => onChange({ [name]: "" })}>
          {filterText(name, fields)}
        </Button>
      ))}
    </div>
  );
}

/** The uuid of a tree is too long for a phone, and is shown above the filters. */
const filterText = (name: keyof Fields, fields: Fields) => (name === "tree" ? name : `${name} ${fields[name]}`);

/** The broker has an index of uuids, so this finds an old job long before the search gets there. */
function OpenByUuid({ group, uuid, onOpen }: { group: string; uuid: string; onOpen: (place: string) => void }) {
  const job = useResource(uuid, (signal) => findJob(group, uuid, signal)).data.value;
  return job && <Button onClick={() => onOpen(keyOf(job))}>Open job {job.id}</Button>;
}

interface OpenJobProps {
  group: string;
  /** The job's topic and id, as `keyOf` writes them. */
  place: string;
  mayChange: boolean;
  onChange: () => void;
  onClose: () => void;
}

/** The dialog of a job, which gives way to the question whether to retry or cancel it. */
function OpenJob({ group, place, mayChange, onChange, onClose }: OpenJobProps) {
  const [topic = "", id = ""] = place.split("/");
  const asking = useSignal<Question | null>(null);
  if (asking.value) return <Confirm {...asking.value} queue={{ group, topic }} onDone={onChange} onClose={onClose} />;

  const buttons = (job: Job) =>
    (mayChange ? actionsOf(job) : []).map((action) => (
      <Button key={action} onClick={() => (asking.value = { action, state: job.state as ListedState, ids: [job.id], search: "" })}>
        {verbOf(action, job.state)} job {job.id}
      </Button>
    ));
  return <JobDialog queue={{ group, topic }} id={id} listed={undefined} buttons={buttons} onClose={onClose} />;
}

/** The state of a job, which follows the job. */
function State({ group, job, onChange }: { group: string; job: FoundJob; onChange: (job: FoundJob) => void }) {
  useFollowing(group, job, onChange);
  return (
    <div class="two-lines">
      <span>
        <StateBadge state={job.ended?.outcome === "retried" ? "retried" : job.state} /> <span class="quiet">{noteOf(job)}</span>
      </span>
      {job.waits_for && <span class="quiet">for {job.waits_for}</span>}
      {job.error && !job.waits_for && job.ended?.outcome !== "done" && <span class="quiet">{partsOfError(job.error).summary}</span>}
    </div>
  );
}

function columnsOf(group: string, search: string, onChange: (job: FoundJob) => void): Column<FoundJob>[] {
  const words = search.toLowerCase().split(/\s+/).filter(Boolean);
  const marked = (text: string) => <Marked text={text} found={words.find((word) => text.toLowerCase().includes(word)) ?? ""} />;
  const call = (job: FoundJob) => (
    <div class="job-summary">
      <div class="task">
        <b>
          <TaskName>{marked(job.task ?? `job ${job.id}`)}</TaskName>
        </b>{" "}
        <span>{job.arguments === null ? <i>its message is no longer stored</i> : marked(job.arguments)}</span>
      </div>
    </div>
  );
  const state = (job: FoundJob) => <State group={group} job={job} onChange={onChange} />;
  const time = ({ time_ms, ended }: FoundJob) =>
    time_ms !== null && (
      <time title={timestamp(time_ms)}>
        {ended ? "ended" : "enqueued"} {ago(time_ms, brokerNow())}
      </time>
    );
  return [
    { title: "Job", name: "call", cell: call },
    { title: "State", name: "state", cell: state },
    { title: "Queue", name: "queue", cell: (job) => job.queue },
    { title: "Time", name: "time", end: true, cell: time },
  ];
}

function noteOf({ state, ended, due_ms, waits_for, worker, attempts = 0 }: FoundJob): string {
  const notes = [
    (state === "delayed" || state === "ready") && attempts > 0 && "retrying",
    ended?.started_ms && `in ${span(ended.finished_ms - ended.started_ms)}`,
    due_ms && (!waits_for || due_ms > brokerNow()) && `due ${ago(due_ms, brokerNow())}`,
    state === "running" && worker && `on ${worker}`,
    attempts > 1 && `${attempts} attempts`,
  ];
  return notes.filter(Boolean).join(", ");
}
