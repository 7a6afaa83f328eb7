/** The exclusive keys for which the most jobs of a queue wait. */

import { brokerNow } from "../../api/clock";
import { getKeys, type QueueName } from "../../api/queues";
import type { BusyKey } from "../../api/types";
import { compact, count, duration } from "../../logic/format";
import { useResource } from "../../resource";
import { go } from "../../router";
import { Figure } from "../../ui/figure";
import { Grid, type Column } from "../../ui/grid";
import { Empty, Problem, Waiting } from "../../ui/page";
import { TaskName } from "../../ui/task-name";
import { queueLink } from "./queue-table";

/** For each request, the broker goes through all waiting jobs. */
const REFRESH_MS = 10_000;
const KEYS_SHOWN = 50;

const COLUMNS: Column<BusyKey>[] = [
  {
    title: "First job",
    name: "call",
    cell: (key) => (
      <div class="job-summary">
        <div class="task">
          <b>
            <TaskName>{key.task ?? `job ${key.first_job}`}</TaskName>
          </b>{" "}
          <span>{key.arguments}</span>
        </div>
      </div>
    ),
  },
  { title: "Hash of key", name: "hash", cell: (key) => key.hash },
  { title: "Backlog", name: "backlog", end: true, cell: (key) => <Figure value={key.backlog} show={compact} /> },
  { title: "Holders", name: "holders", end: true, cell: (key) => count(key.holder_count) },
  { title: "Longest wait", name: "wait", end: true, cell: (key) => duration(brokerNow() - key.oldest_due_ms) },
];

export function Keys({ queue }: { queue: QueueName }) {
  const { data, error, reload } = useResource(`${queue.group} ${queue.topic}`, (signal) => getKeys(queue, KEYS_SHOWN, signal), REFRESH_MS);
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (data.value === null) return <Waiting />;
  if (data.value.length === 0) {
    return (
      <Empty icon="queues" title="No job waits for a key.">
        <p>An exclusive key is listed here while jobs are due and wait for it.</p>
      </Empty>
    );
  }
  return (
    <>
      <Grid
        name="keys"
        label="Busiest keys"
        columns={COLUMNS}
        rows={data.value}
        keyOf={(key) => key.hash}
        onOpen={(key) => go(`${queueLink(queue, "waiting")}?job=${key.first_job}`)}
        rowHeight={46}
        narrowRowHeight={72}
      />
      <p class="field-note">
        The broker keeps only a hash of each key, so recognize a key by its first job. Backlog counts the jobs that are due and wait for the key, and Holders the jobs that have it now.
      </p>
    </>
  );
}
