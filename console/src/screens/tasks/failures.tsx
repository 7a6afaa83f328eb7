/** The failed attempts of an application, grouped by their causes, with the buttons that retry and cancel their jobs. */

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { brokerNow } from "../../api/clock";
import type { JobAction } from "../../api/queues";
import { NO_FILTER, type FailureGroup, type FailureList, type Scope } from "../../api/tasks";
import { ago, count, plural, timestamp } from "../../logic/format";
import { OTHER_TASKS, partsOfError } from "../../logic/jobs";
import { Button } from "../../ui/controls";
import { Dialog } from "../../ui/dialog";
import { Grid, type Column } from "../../ui/grid";
import { Badge, Facts, Notice } from "../../ui/page";
import { TaskName } from "../../ui/task-name";
import { ChangeJobs } from "./change-jobs";
import { keyOf } from "./found-jobs";
import { tasksLink } from "./links";

const SHOWN_FIRST = 5;

interface Props {
  scope: Scope;
  task: string;
  release: string;
  failures: FailureList;
  /** The groups of all releases, and those that have none. */
  allGroups: FailureGroup[];
  mayChange: boolean;
  onChange: () => void;
}

interface Change {
  action: JobAction;
  /** Empty for all that are shown. */
  groups: FailureGroup[];
  /** Empty for any. */
  release: string;
}

export function Failures({ scope, task, release, failures, allGroups, mayChange, onChange }: Props) {
  const { groups, total, job_count, retrying_count = 0 } = failures;
  const showsAll = useSignal(false);
  const openId = useSignal<string | null>(null);
  const changing = useSignal<Change | null>(null);
  const open = groups.find(({ id }) => id === openId.value);

  const fresh = groups.filter(({ new_in, retryable }) => new_in === release && retryable > 0);
  const unstarted = allGroups.filter(({ example, retryable }) => retryable > 0 && example && !example.attempts);
  const ask = (action: JobAction, chosen: FailureGroup[], inRelease = release) => (changing.value = { action, groups: chosen, release: inRelease });

  const filtersOf = (chosen: FailureGroup[]) => {
    const ownTask = chosen.length === 1 && chosen[0]!.task !== OTHER_TASKS && chosen[0]!.task;
    return { task: ownTask || task, release, state: "failed", failure: chosen.map(({ id }) => id).join() };
  };
  const buttons = (group?: FailureGroup) => (
    <>
      {Boolean(group ? group.retrying : retrying_count) && (
        <a class="button" href={tasksLink("jobs", scope, { ...filtersOf(group ? [group] : []), state: "retrying" })}>
          List retrying jobs
        </a>
      )}
      {(group ? group.count : job_count) > 0 && (
        <a class="button" href={tasksLink("jobs", scope, filtersOf(group ? [group] : []))}>
          List failed jobs
        </a>
      )}
      {mayChange && (group ? [group] : groups).some(({ retryable }) => retryable > 0) && (
        <>
          <Button onClick={() => ask("cancel", group ? [group] : [])}>{group ? "Cancel failed jobs…" : "Cancel failed…"}</Button>
          <Button look={group ? "primary" : "plain"} onClick={() => ask("retry", group ? [group] : [])}>
            {group ? "Retry failed jobs…" : "Retry failed…"}
          </Button>
          {!group && fresh.length > 0 && (
            <Button look="primary" onClick={() => ask("retry", fresh)}>
              Retry new failures…
            </Button>
          )}
        </>
      )}
    </>
  );
  const close = () => {
    changing.value = null;
    openId.value = null;
  };

  const change = changing.value;
  return (
    <section class="task-section" aria-label="Failed jobs">
      <header>
        <h2>
          {titleOf(job_count, retrying_count)}
          {release && ` in release ${release}`}
        </h2>
        {release && <a href={tasksLink("", scope, { task })}>Show all releases</a>}
        <div class="actions">{buttons()}</div>
      </header>
      {job_count === 0 && total > 0 && <p class="field-note">The list has the failed attempts of the last 24 hours. None of their jobs is failed now.</p>}
      {total > 0 && (
        <Grid
          name="failures"
          label="Failures"
          columns={COLUMNS}
          rows={showsAll.value ? groups : groups.slice(0, SHOWN_FIRST)}
          keyOf={(group) => group.id}
          onOpen={(group) => (openId.value = group.id)}
          rowHeight={54}
          narrowRowHeight={64}
        />
      )}
      {!showsAll.value && total > SHOWN_FIRST && (
        <Button look="quiet" onClick={() => (showsAll.value = true)}>
          Show {groups.length - SHOWN_FIRST} smaller groups
        </Button>
      )}
      {showsAll.value && total > groups.length && <p class="field-note">{`These are the largest of ${count(total)} groups. Choose a task or a release to see others.`}</p>}
      {release && unstarted.length > 0 && (
        <Notice>
          Jobs that never ran, as when a parent has failed, have no release: {count(unstarted.reduce((sum, { retryable }) => sum + retryable, 0))}. Retry them after their parents.{" "}
          {mayChange && <Button onClick={() => ask("retry", unstarted, "")}>Retry those…</Button>}
        </Notice>
      )}
      {open && !change && <GroupDialog scope={scope} group={open} actions={buttons(open)} onClose={close} />}
      {change && (
        <ChangeJobs
          filter={{ ...NO_FILTER, ...scope, ...filtersOf(change.groups), release: change.release }}
          failureName={change.groups.map(nameOf).join("; ")}
          action={change.action}
          onDone={onChange}
          onClose={close}
        />
      )}
    </section>
  );
}

function titleOf(failed: number, retrying: number): string {
  const parts = [retrying > 0 && plural(retrying, "retrying job"), failed > 0 && plural(failed, "failed job")];
  return parts.filter(Boolean).join(" and ") || "No failed jobs left";
}

const nameOf = ({ exception, place }: FailureGroup) => (exception || "No reason given") + (place === null ? "" : ` at ${place}`);

/** The original exception, or else the message of the group's latest job. The others may have different ones. */
function detailOf({ exception, example, causes = [] }: FailureGroup): string {
  if (causes.length > 0) return `caused by ${causes.at(-1)}`;
  const { summary } = partsOfError(example?.error ?? "");
  return summary.startsWith(`${exception}: `) ? `for example: ${summary.slice(exception.length + 2)}` : "";
}

const releasesOf = ({ releases }: FailureGroup) =>
  releases.length === 1 ? (releases[0]!.release ?? "") : releases.map((one) => `${one.release ?? "unknown"} (${count(one.count)})`).join(", ");

const when = (time_ms: number) => <time title={timestamp(time_ms)}>{ago(time_ms, brokerNow())}</time>;

const number = (value = 0) => <span class={value === 0 ? "quiet" : undefined}>{count(value)}</span>;

const COLUMNS: Column<FailureGroup>[] = [
  {
    title: "Failure",
    name: "name",
    cell: (group) => (
      <div class="two-lines">
        <span>
          <span class="name">{group.exception || "No reason given"}</span> <span class="quiet">{detailOf(group)}</span>
        </span>
        <span class="quiet failure-place">
          {group.new_in !== null && <Badge tone="bad">new in {group.new_in}</Badge>} {group.task && <TaskName>{group.task}</TaskName>}
          {group.place && <span>{`${group.task ? " · " : ""}${group.place}`}</span>}
        </span>
      </div>
    ),
  },
  { title: "Release", name: "releases", cell: (group) => <span title={releasesOf(group)}>{releasesOf(group) || "–"}</span> },
  { title: "Last", name: "last", end: true, cell: (group) => when(group.last_ms) },
  { title: "Failed attempts", name: "attempts", end: true, cell: (group) => number(group.attempts) },
  { title: "Retrying", name: "retrying", end: true, cell: (group) => number(group.retrying) },
  { title: "Failed jobs", name: "failed", end: true, cell: (group) => number(group.count) },
];

function GroupDialog({ scope, group, actions, onClose }: { scope: Scope; group: FailureGroup; actions: ComponentChildren; onClose: () => void }) {
  const { example } = group;
  const error = partsOfError(example?.error ?? "");
  const call = example && (
    <a href={tasksLink("jobs", scope, { state: group.count > 0 ? "failed" : "retrying", failure: group.id, job: keyOf(example) })}>
      {example.task ?? `job ${example.id}`}({example.arguments ?? "…"})
    </a>
  );
  const facts: [string, ComponentChildren][] = [
    ["Caused by", group.causes?.join(", caused by ")],
    ["Jobs", `${count(group.retrying ?? 0)} retrying, ${count(group.count)} failed`],
    ["Failed attempts", `${count(group.attempts ?? 0)} in the last 24 hours`],
    ["Prefetched", group.prefetched ? `${count(group.prefetched)}, which have used no attempt` : undefined],
    ["Batches", group.batches ? `${count(group.batches)} failed and had to be split, which uses no attempt` : undefined],
    ["Task", group.task],
    ["Queue", group.queues.join(", ")],
    ["Release", releasesOf(group)],
    ["New in", group.new_in],
    ["Seen", `${timestamp(group.first_ms).slice(0, -4)} to ${timestamp(group.last_ms).slice(0, -4)}`],
    ["Group", <span class="mono">{group.id}</span>],
    ["Latest job", call],
  ];
  return (
    <Dialog title={nameOf(group)} look="wide" actions={actions} onClose={onClose}>
      <div class="message job">
        <Facts facts={facts.filter(([, value]) => value)} />
        {group.retryable < group.count && (
          <Notice>{`Already acknowledged or dropped, as Celery's failed tasks are: ${plural(group.count - group.retryable, "job")}. To run those again, send them again.`}</Notice>
        )}
        {example?.error && (
          <pre class="failure-error" tabIndex={0}>
            {error.traceback.startsWith("Traceback") ? error.traceback : example.error}
          </pre>
        )}
      </div>
    </Dialog>
  );
}
