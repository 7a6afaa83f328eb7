/** The tasks, failures, jobs, trees and workers of one application, across its queues. */

import { getOutboxes, type Outbox } from "../../api/outboxes";
import { getQueues } from "../../api/queues";
import type { Scope } from "../../api/tasks";
import type { QueueRow } from "../../api/types";
import { compact } from "../../logic/format";
import { isTaskQueue, queueName, TASK_GROUP } from "../../logic/jobs";
import { useResource } from "../../resource";
import { go } from "../../router";
import { Select } from "../../ui/controls";
import { Notice, Page, Problem, Waiting } from "../../ui/page";
import { JOB_STATES, queueLink } from "../queue/queue-table";
import { JobSearch } from "./job-search";
import { tasksLink } from "./links";
import { outboxCount, OutboxSection } from "./outboxes";
import { RunNow } from "./run-now";
import { TaskOverview } from "./task-overview";
import { TreeList } from "./tree-list";
import { WorkerTable } from "./worker-table";
import "../../styles/tasks.css";

const REFRESH_MS = 3000;
const TITLES = { "": "Tasks", jobs: "Jobs", trees: "Trees", workers: "Workers" };

/** The page of tasks, of jobs, of trees or of workers, as `tab` says, for the application and the queue that `query` names. */
export function ApplicationScreen({ tab, query }: { tab: string | undefined; query: URLSearchParams }) {
  const { data, error, reload } = useResource("queues", (signal) => getQueues(signal), REFRESH_MS);
  const allOutboxes = useResource("outboxes", (signal) => getOutboxes("", signal), REFRESH_MS);
  const shown = tab === "jobs" || tab === "trees" || tab === "workers" ? tab : "";
  if (data.value === null) return <Page title={TITLES[shown]}>{error.value === null ? <Waiting /> : <Problem error={error.value} onRetry={reload} />}</Page>;

  const applications = [...new Set(data.value.filter(isTaskQueue).map((row) => row.group))];
  const usual = applications.includes(TASK_GROUP) ? TASK_GROUP : (applications[0] ?? TASK_GROUP);
  const scope: Scope = { group: query.get("group") ?? usual, queue: shown === "trees" ? "" : (query.get("queue") ?? "") }; // a tree spans queues
  const queues = data.value.filter((row) => row.group === scope.group);
  const chosen = queues.filter((row) => scope.queue === "" || queueName(row) === scope.queue);
  const known = allOutboxes.data.value ?? [];
  const outboxes = known.filter(({ group }) => group === scope.group);
  const groups = [...new Set([...applications, ...known.map(({ group }) => group), scope.group])];
  const names = [...new Set([...queues.map(queueName), scope.queue])].filter(Boolean);

  // The address has the filters of the search, which stay when another queue is chosen.
  const choose = (other: Scope) => go(tasksLink(shown, other, Object.fromEntries(new URLSearchParams(location.hash.split("?")[1]))));
  const key = `${scope.group} ${scope.queue}`;
  const task = shown === "" ? (query.get("task") ?? "") : "";
  const treeState = query.get("state") ?? "";
  const actions = (
    <>
      {task !== "" && <RunNow key={`${key} ${task}`} scope={scope} task={task} />}
      {groups.length > 1 && (
        <Select label="Application" value={scope.group} options={groups.map((group) => [group, group])} onChange={(group) => go(tasksLink(shown, { group, queue: "" }))} />
      )}
      {shown !== "trees" && (names.length > 1 || scope.queue !== "") && (
        <Select label="Queue" value={scope.queue} options={[["", "All queues"], ...names.map((name) => [name, name] as const)]} onChange={(queue) => choose({ ...scope, queue })} />
      )}
    </>
  );
  const above = task === "" ? {} : { above: { title: "Tasks", href: tasksLink("", scope) } };
  // Beside the title "Trees", the counts of jobs would be taken for those of trees.
  const counts = queues.length > 0 && shown !== "trees" && <Counts scope={scope} queues={chosen} outboxes={outboxes} />;
  const facts = task === "" ? counts : <a href={tasksLink("jobs", scope, { task })}>all its jobs</a>;
  return (
    <Page title={task || TITLES[shown]} {...above} facts={facts} actions={actions}>
      {chosen
        .filter((queue) => queue.paused)
        .map((queue) => (
          <Notice key={queue.topic} tone="warn">
            The queue {queueName(queue)} is paused, so none of its jobs starts. <a href={queueLink(queue)}>Open the queue</a>
          </Notice>
        ))}
      {shown === "" && <TaskOverview key={`${key} ${task}`} scope={scope} task={task} release={query.get("release") ?? ""} />}
      {shown === "jobs" && <JobSearch key={key} scope={scope} query={query} />}
      {shown === "trees" && <TreeList key={`${key} ${treeState}`} group={scope.group} state={treeState} />}
      {shown === "workers" && outboxes.map((outbox) => <OutboxSection key={`${key} ${outbox.name}`} outbox={outbox} onChange={allOutboxes.reload} />)}
      {shown === "workers" && <WorkerTable key={key} scope={scope} />}
    </Page>
  );
}

/** The unfinished jobs in each state, as links to them. */
function Counts({ scope, queues, outboxes }: { scope: Scope; queues: QueueRow[]; outboxes: Outbox[] }) {
  return (
    <>
      {outboxes.length > 0 && <a href={tasksLink("workers", scope)}>{outboxCount(outboxes)}</a>}
      {JOB_STATES.map((state) => (
        <a key={state} href={tasksLink("jobs", scope, { state })}>
          {compact(queues.reduce((sum, row) => sum + row[state], 0))} {state}
        </a>
      ))}
    </>
  );
}
