/** One queue: its history, its jobs by state, its workers and its schedules. */

import { getGroup } from "../../api/broker";
import { isMissing, Refusal } from "../../api/client";
import { brokerNow } from "../../api/clock";
import { getQueue, type QueueName } from "../../api/queues";
import type { Queue, QueueWorker } from "../../api/types";
import { isUnattended } from "../../logic/attention";
import { count, duration, plural } from "../../logic/format";
import { isTaskQueue, queueName, rateText, TASK_GROUP } from "../../logic/jobs";
import { useResource } from "../../resource";
import { link } from "../../router";
import { Badge, Empty, Notice, Page, Problem, Tabs, Waiting } from "../../ui/page";
import { Schedules } from "../schedules";
import { tasksLink } from "../tasks/links";
import { QueueControls } from "./controls";
import { History } from "./history";
import { Jobs } from "./jobs";
import { Keys } from "./keys";
import { JOB_STATES, queueLink, STATES } from "./queue-table";

const REFRESH_MS = 2000;
const WORKERS_SHOWN = 200;
const TABS = { ...STATES, keys: "Busiest keys", workers: "Workers", schedules: "Schedules" };
type Tab = keyof typeof TABS;

interface QueueProps extends QueueName {
  tab: string | undefined;
  query: URLSearchParams;
}

export function QueueScreen({ group, topic, tab, query }: QueueProps) {
  const { data, error, reload } = useResource(`${group} ${topic}`, (signal) => getQueue({ group, topic }, signal), REFRESH_MS);
  const queue = data.value;
  // The group may come into being while this page is open.
  const operations = useResource(`${group} ${queue !== null}`, (signal) => getGroup(group, signal)).data.value?.operations ?? [];
  const missing = isMissing(error.value);
  const hasKeys = tab === "keys" || (queue?.oldest_key_wait_ms ?? null) !== null;
  const tabs = (Object.keys(TABS) as Tab[]).filter((each) => each !== "keys" || hasKeys);
  const shown = tabs.find((each) => each === tab) ?? "ready";
  return (
    <Page
      title={topic}
      above={{ title: "Queues", href: link("queues") }}
      facts={queue && !missing && <QueueFacts queue={queue} />}
      actions={queue && !missing && <QueueControls queue={queue} operations={operations} onChange={reload} />}
    >
      {missing && (
        <Empty icon="queues" title="There is no such queue.">
          <p>It or its topic may have been deleted. A group's first worker creates its queue.</p>
        </Empty>
      )}
      {error.value !== null && !missing && (!queue || error.value instanceof Refusal) && <Problem error={error.value} onRetry={reload} />}
      {!queue && error.value === null && <Waiting />}
      {queue && !missing && (
        <div class="queue">
          {queue.paused && <Notice tone="warn">This queue is paused. It accepts new jobs and lets running ones finish, but starts none.</Notice>}
          {isUnattended(queue, brokerNow()) && <NoWorker queue={queue} />}
          {queue.problems.map((problem) => (
            <Notice key={problem} tone="warn">
              <p class="sentence">{problem}</p>
            </Notice>
          ))}
          <History queue={queue} />
          <Tabs
            label="Parts of the queue"
            tabs={tabs.map((each) => ({
              href: queueLink(queue, each),
              title: TABS[each],
              count: countOfTab(queue, each),
              current: each === shown,
            }))}
          />
          {shown === "keys" && <Keys queue={queue} operations={operations} />}
          {shown === "workers" && <Workers workers={queue.workers} />}
          {shown === "schedules" && <Schedules topic={topic} />}
          {JOB_STATES.map(
            (state) => state === shown && <Jobs key={state} queue={queue} state={state} query={query} mayChange={operations.includes("read")} onChange={reload} />,
          )}
        </div>
      )}
    </Page>
  );
}

function countOfTab(queue: Queue, tab: Tab): number | undefined {
  if (tab === "keys" || tab === "schedules") return undefined;
  return tab === "workers" ? queue.worker_count : queue[tab];
}

function NoWorker({ queue }: { queue: Queue }) {
  const isForTasks = queue.group === TASK_GROUP && isTaskQueue(queue);
  return (
    <Notice tone="warn">
      <p>
        Jobs are ready, but no worker serves this queue.{" "}
        {isForTasks && (
          <>
            If its tasks have moved to another queue, start a worker with <code>--queue {queueName(queue)}</code> to run them.
          </>
        )}
      </p>
    </Notice>
  );
}

/** The state of a queue in a few words, and links to its group and its topics. */
function QueueFacts({ queue }: { queue: Queue }) {
  return (
    <>
      {queue.paused && <Badge tone="warn">paused</Badge>}
      <a href={link("groups", queue.group)}>group {queue.group}</a>
      {queue.rate_limit !== null && <span>limited to {rateText(queue.rate_limit)}</span>}
      {queue.oldest_ready_ms !== null && <span>longest wait {queue.oldest_key_wait_ms !== null && "for a worker "}{duration(brokerNow() - queue.oldest_ready_ms)}</span>}
      {queue.oldest_key_wait_ms !== null && <a href={queueLink(queue, "keys")}>longest wait for a key {duration(brokerNow() - queue.oldest_key_wait_ms)}</a>}
      {isTaskQueue(queue) && <a href={tasksLink("jobs", { group: queue.group, queue: queueName(queue) })}>all jobs</a>}
      <a href={link("topics", queue.topic)}>topic</a>
      {queue.dead_letter_topic !== null && queue.failed > 0 && <a href={link("topics", queue.dead_letter_topic)}>topic of failed jobs</a>}
    </>
  );
}

function Workers({ workers }: { workers: QueueWorker[] }) {
  if (workers.length === 0) {
    return (
      <Empty icon="user" title="No workers">
        <p>A worker is listed here while it holds a job or waits for one.</p>
      </Empty>
    );
  }
  return (
    <>
      <ul class="members workers">
        {workers.slice(0, WORKERS_SHOWN).map((worker) => (
          <li key={worker.name} class="panel member">
            <h2>{worker.name}</h2>
            <p class="quiet">
              {worker.since_ms === null ? "waiting for a job" : `${plural(worker.running, "job")} for ${duration(brokerNow() - worker.since_ms)}`}
            </p>
          </li>
        ))}
      </ul>
      {workers.length > WORKERS_SHOWN && <p class="quiet">and {count(workers.length - WORKERS_SHOWN)} more</p>}
    </>
  );
}
