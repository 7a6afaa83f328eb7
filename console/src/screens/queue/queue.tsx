/** One queue: its jobs by state, its problems and its workers. */

import { getGroup } from "../../api/broker";
import { Refusal } from "../../api/client";
import { getQueue, type QueueName } from "../../api/queues";
import type { Queue, QueueWorker } from "../../api/types";
import { count, duration, plural } from "../../logic/format";
import { useResource } from "../../resource";
import { go, link } from "../../router";
import { Button } from "../../ui/controls";
import { Empty, Notice, Page, Problem, Tabs, Waiting } from "../../ui/page";
import { Jobs } from "./jobs";
import { JOB_STATES, queueLink, STATES } from "./queue-table";

const REFRESH_MS = 2000;
const WORKERS_SHOWN = 200;

export function QueueScreen({ group, topic, tab }: QueueName & { tab: string | undefined }) {
  const { data, error, reload } = useResource(`${group} ${topic}`, (signal) => getQueue({ group, topic }, signal), REFRESH_MS);
  const operations = useResource(group, (signal) => getGroup(group, signal)).data.value?.operations ?? [];
  const queue = data.value;
  const state = JOB_STATES.find((each) => each === tab) ?? "ready";
  const missing = error.value instanceof Refusal && error.value.status === 404;
  return (
    <Page
      title={topic}
      above={{ title: group, href: link("groups", group) }}
      facts={queue && !missing && <QueueFacts queue={queue} />}
      actions={
        operations.includes("describe_configs") && <Button onClick={() => go(link("groups", group, "settings"))}>Group settings</Button>
      }
    >
      {missing && (
        <Empty icon="groups" title="There is no such queue.">
          <p>It or its topic may have been deleted. A group's first worker creates its queue.</p>
        </Empty>
      )}
      {error.value !== null && !missing && (!queue || error.value instanceof Refusal) && <Problem error={error.value} onRetry={reload} />}
      {!queue && error.value === null && <Waiting />}
      {queue && !missing && (
        <div class="queue">
          {queue.problems.map((problem) => (
            <Notice key={problem} tone="warn">
              <p class="sentence">{problem}</p>
            </Notice>
          ))}
          <Tabs
            label="States of jobs"
            tabs={JOB_STATES.map((each) => ({ href: queueLink(queue, each), title: STATES[each], count: queue[each], current: each === state }))}
          />
          <Jobs key={state} queue={queue} state={state} mayChange={operations.includes("read")} onChange={reload} />
          <Workers workers={queue.workers} />
        </div>
      )}
    </Page>
  );
}

function QueueFacts({ queue }: { queue: Queue }) {
  return (
    <>
      <span>{plural(queue.worker_count, "worker")}</span>
      {queue.oldest_ready_ms !== null && <span>longest wait {duration(Date.now() - queue.oldest_ready_ms)}</span>}
      <a href={link("topics", queue.topic)}>topic</a>
      {queue.dead_letter_topic !== null && queue.dead > 0 && <a href={link("topics", queue.dead_letter_topic)}>dead-letter topic</a>}
    </>
  );
}

function Workers({ workers }: { workers: QueueWorker[] }) {
  return (
    <section class="part">
      <h2>
        Workers <span class="tab-count">{workers.length}</span>
      </h2>
      {workers.length === 0 && <p class="quiet">No worker holds a job or waits for one.</p>}
      <ul class="members workers">
        {workers.slice(0, WORKERS_SHOWN).map((worker) => (
          <li key={worker.name} class="panel member">
            <h3>{worker.name}</h3>
            <p class="quiet">
              {worker.since_ms === null ? "waiting for a job" : `${plural(worker.running, "job")} for ${duration(Date.now() - worker.since_ms)}`}
            </p>
          </li>
        ))}
      </ul>
      {workers.length > WORKERS_SHOWN && <p class="quiet">and {count(workers.length - WORKERS_SHOWN)} more</p>}
    </section>
  );
}
