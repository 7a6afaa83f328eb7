/** The other jobs that a job has to do with: its parents, the one that does its work, and any that the broker names. */

import { useSignal } from "@preact/signals";
import { getParents, type QueueName } from "../../api/queues";
import { findJob } from "../../api/tasks";
import type { Job, Parent } from "../../api/types";
import { count } from "../../logic/format";
import { isUuid, splitAtUuids } from "../../logic/jobs";
import { useResource } from "../../resource";
import { Button } from "../../ui/controls";
import { Badge, Problem, Waiting } from "../../ui/page";
import { tasksLink } from "../tasks/links";
import { queueLink } from "./queue-table";
import { StateBadge } from "./state-badge";

const REFRESH_MS = 5000;

const jobLink = (queue: QueueName, id: string) => `${queueLink(queue)}?job=${id}`;

/** An id names a job of this queue, and a uuid one of any queue in its group. */
export function JobLink({ queue, id }: { queue: QueueName; id: string }) {
  return isUuid(id) ? <UuidLink key={id} group={queue.group} uuid={id} /> : <a href={jobLink(queue, id)}>job {id}</a>;
}

/** It stays plain text if no such job is found. */
function UuidLink({ group, uuid }: { group: string; uuid: string }) {
  const topic = useResource(uuid, (signal) => findJob(group, uuid, signal)).data.value?.topic;
  return <span class="mono">{topic ? <a href={jobLink({ group, topic }, uuid)}>{uuid}</a> : uuid}</span>;
}

/** A text of the broker, in which each uuid leads to its job. */
export function WithJobLinks({ queue, text }: { queue: QueueName; text: string }) {
  return <span class="job-links">{splitAtUuids(text).map((part) => (isUuid(part) ? <JobLink queue={queue} id={part} /> : part))}</span>;
}

const isDone = ({ job }: Parent) => job?.state === "done";

/** Whether a parent is a root, and the child runs after the root's whole tree. */
const standsForTree = ({ uuid, job }: Parent, child: Job) => job?.tree === uuid && child.tree !== uuid;

export function Parents({ queue, job }: { queue: QueueName; job: Job }) {
  /** How many parents come before each page, up to the one that is shown. */
  const starts = useSignal([0]);
  const wanted = starts.value.at(-1)!;
  const load = async (signal: AbortSignal) => ({ start: wanted, ...(await getParents(queue, job.id, wanted, signal)) });
  const { data, error, reload } = useResource(`${wanted} ${job.state}`, load, job.in_queue ? REFRESH_MS : undefined);
  if (data.value === null) return error.value === null ? <Waiting /> : <Problem error={error.value} onRetry={reload} />;

  const { start, parents, total, next } = data.value;
  const done = parents.filter(isDone);
  const others = parents.filter((parent) => !isDone(parent));
  const isPaged = parents.length < total;
  const range = isPaged ? `${count(start + 1)}–${count(start + parents.length)} of ${count(total)}` : count(total);
  return (
    <section aria-label="Parents">
      <header class="part-head">
        <h3>Parents</h3>
        <span class="quiet">
          {range}, of which {count(done.length)} done{done.some((parent) => standsForTree(parent, job)) && ", not counting trees"}
        </span>
      </header>
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      <ol key={start} class="attempts parents" tabIndex={0}>
        {[...others, ...done].map((parent) => (
          <ParentLine key={parent.uuid} group={queue.group} withTree={standsForTree(parent, job)} {...parent} />
        ))}
      </ol>
      {isPaged && (
        <div class="pager">
          <Button disabled={wanted === 0} onClick={() => (starts.value = starts.value.slice(0, -1))}>
            Previous
          </Button>
          <Button disabled={next === null || start !== wanted} onClick={() => (starts.value = [...starts.value, next!])}>
            Next
          </Button>
        </div>
      )}
    </section>
  );
}

function ParentLine({ group, withTree, uuid, job }: Parent & { group: string; withTree: boolean }) {
  return (
    <li>
      {job ? <StateBadge state={job.state} /> : <Badge title="It is in no queue yet, has left no record, or you may not read it">unknown</Badge>}
      <div>
        {job?.topic && <a href={jobLink({ group, topic: job.topic }, job.uuid ?? job.id)}>{job.task ?? `job ${job.id}`}</a>} <span class="mono quiet">{uuid}</span>
        {withTree && (
          <div>
            This job runs after <a href={tasksLink("jobs", { group, queue: "" }, { tree: uuid })}>its whole tree</a>.
          </div>
        )}
      </div>
    </li>
  );
}
