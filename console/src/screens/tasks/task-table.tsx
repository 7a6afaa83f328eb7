/** The tasks of an application, with their rates, failures and times. */

import { useSignal } from "@preact/signals";
import { getTaskList } from "../../api/application";
import type { Scope, TaskRow } from "../../api/tasks";
import { compact, count, span } from "../../logic/format";
import { OTHER_TASKS } from "../../logic/jobs";
import { sorted } from "../../logic/sorting";
import { useResource } from "../../resource";
import { go } from "../../router";
import { none } from "../../session";
import { SearchBox } from "../../ui/controls";
import { Figure } from "../../ui/figure";
import { Grid, type Column, type Sorting } from "../../ui/grid";
import { Badge, Empty, Problem, Waiting } from "../../ui/page";
import { TaskName } from "../../ui/task-name";
import { tasksLink } from "./links";

const REFRESH_MS = 3000;

const failingShare = (row: TaskRow) => (row.per_minute === 0 ? 0 : row.failures_per_minute / row.per_minute);

const SORT_KEYS: Record<string, (row: TaskRow) => string | number> = {
  name: (row) => row.task,
  rate: (row) => row.per_minute,
  failing: failingShare,
  done: (row) => row.done,
  retried: (row) => row.retried,
  failed: (row) => row.failed,
  expired: (row) => row.expired,
  duration: (row) => row.running?.mean_ms ?? -1,
  waiting: (row) => row.waiting?.mean_ms ?? -1,
};

/** An empty `task` stands for all. */
export function TaskTable({ scope, task }: { scope: Scope; task: string }) {
  const { data, error, reload } = useResource("tasks", (signal) => getTaskList(scope, signal), REFRESH_MS);
  const search = useSignal("");
  const sorting = useSignal<Sorting>({ column: "name", descending: false });
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (data.value === null) return <Waiting />;
  const { tasks, is_counting, has_unread_jobs } = data.value;
  if (tasks.length === 0) {
    return (
      <Empty icon="tasks" title={none("tasks")}>
        <p>
          A task of LogMQ, Django or Celery is listed here once a worker has announced it, or it has a job or a schedule.
        </p>
      </Empty>
    );
  }

  const linkOf = (row: TaskRow) => (row.task === OTHER_TASKS ? tasksLink("jobs", scope) : tasksLink(task === "" ? "" : "jobs", scope, { task: row.task }));
  const wanted = search.value.trim().toLowerCase();
  const found = tasks.filter((row) => (task === "" ? row.task.toLowerCase().includes(wanted) : row.task === task));
  return (
    <>
      {(is_counting || has_unread_jobs) && <p class="quiet">The list may be incomplete, since the broker is still reading a backlog…</p>}
      {task === "" && (
        <div class="toolbar">
          <SearchBox label="Search tasks" value={search.value} onInput={(value) => (search.value = value)} />
        </div>
      )}
      {found.length === 0 ? (
        <Empty icon="search" title="No matching tasks." />
      ) : (
        <Grid
          name="tasks"
          label="Tasks"
          columns={columnsOf(linkOf)}
          rows={sorted(found, SORT_KEYS[sorting.value.column]!, sorting.value.descending)}
          keyOf={(row) => row.task}
          onOpen={(row) => go(linkOf(row))}
          sorting={sorting.value}
          onSort={(value) => (sorting.value = value)}
          rowHeight={54}
          narrowRowHeight={found.some((row) => row.expired > 0) ? 104 : 84}
        />
      )}
      <p class="field-note">Rate and Failing cover the attempts of the last five minutes. The other figures cover the time since the broker started, and the day before that.</p>
    </>
  );
}

/** The line below a task's name. What needs attention comes first, since a narrow column cuts the line off. */
function factsOf({ lacks_worker, queued, queued_exact, queues, schedule }: TaskRow): string {
  const facts = [lacks_worker && "no worker", queued && `${count(queued)}${queued_exact ? "" : "+"} queued`, queues.join(", "), schedule && "scheduled"];
  return facts.filter(Boolean).join(" · ") || "no jobs yet";
}

function columnsOf(linkOf: (row: TaskRow) => string): Column<TaskRow>[] {
  const name = (row: TaskRow) => (
    <div class="two-lines">
      <span class="task-name">
        <a class="name" href={linkOf(row)} title={row.task} tabIndex={-1}>
          <TaskName>{row.task}</TaskName>
        </a>
        {row.lacks_worker && <Badge tone="warn">no worker</Badge>}
      </span>
      <span class="quiet" title={factsOf(row)}>
        {factsOf(row)}
      </span>
    </div>
  );
  const figure = (title: string, name: string, cell: Column<TaskRow>["cell"]) => ({ title, name, cell, end: true, sortable: true });
  return [
    { title: "Task", name: "name", sortable: true, cell: name },
    figure("Rate", "rate", (row) => <Figure value={row.per_minute} show={(value) => `${compact(value)}/min`} />),
    figure("Failing", "failing", (row) => <Figure value={100 * failingShare(row)} show={(value) => `${compact(value)}%`} />),
    figure("Done", "done", (row) => <Done row={row} />),
    figure("Retried", "retried", (row) => <Figure value={row.retried} show={compact} />),
    figure("Failed", "failed", (row) => <Figure value={row.failed} show={compact} />),
    figure("Expired", "expired", (row) => <Figure value={row.expired} show={compact} />),
    figure("Duration", "duration", (row) => <Times times={row.running} />),
    figure("Wait", "waiting", (row) => <Times times={row.waiting} />),
  ];
}

/** The tasks that Celery has only acknowledged may still run, or have failed. */
function Done({ row }: { row: TaskRow }) {
  const figure = <Figure value={row.done} show={compact} />;
  if (row.acknowledged === 0) return figure;
  return (
    <div class="two-lines">
      {figure} <span class="acknowledged">{`+${compact(row.acknowledged)} acknowledged`}</span>
    </div>
  );
}

function Times({ times }: { times: TaskRow["running"] }) {
  if (times === null) return <span class="none">–</span>;
  return (
    <div class="two-lines" title="The mean, and an estimate of the 95th percentile">
      <span>{span(times.mean_ms)}</span>
      <span class="quiet">p95 {span(times.p95_ms)}</span>
    </div>
  );
}
