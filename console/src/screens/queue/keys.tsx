/** The exclusive keys and the keys of limits for which the most jobs of a queue wait. */

import { useEffect } from "preact/hooks";
import { brokerNow } from "../../api/clock";
import { getKeys, type QueueName, resumeKey } from "../../api/queues";
import type { BusyKey } from "../../api/types";
import { compact, count, duration, timestamp } from "../../logic/format";
import { isTaskQueue, queueName } from "../../logic/jobs";
import { useResource } from "../../resource";
import { go } from "../../router";
import { useAction } from "../../ui/action";
import { Button } from "../../ui/controls";
import { Figure } from "../../ui/figure";
import { Grid, type Column } from "../../ui/grid";
import { Empty, Problem, Waiting } from "../../ui/page";
import { TaskName } from "../../ui/task-name";
import { say, warn } from "../../ui/toast";
import { tasksLink } from "../tasks/links";
import { Overrides } from "./overrides";
import { queueLink } from "./queue-table";

/** For each request, the broker goes through all waiting jobs. */
const REFRESH_MS = 10_000;
const KEYS_SHOWN = 50;

function cause(key: BusyKey): string {
  if (key.waits_for === "pause") return `the end of a pause in ${key.limit ?? "a limit"}`;
  if (key.waits_for === "place") return `a place in ${key.limit ?? "a limit"}${key.max_in_progress ? ` (${key.max_in_progress} at once)` : ""}`;
  if (key.waits_for === "rate") return `the rate of ${key.limit ?? "a limit"}${key.rate ? ` (${Number(key.rate.toPrecision(3))}/s)` : ""}`;
  return "the exclusive key";
}

/** Only the jobs of tasks can be searched. */
function linkOf(queue: QueueName, key: BusyKey): string {
  if (!isTaskQueue(queue)) return `${queueLink(queue, "waiting")}?job=${key.first_job}`;
  return tasksLink("jobs", { group: queue.group, queue: queueName(queue) }, { key: key.hash });
}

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
  { title: "Waits for", name: "cause", cell: cause },
  { title: "Hash of key", name: "hash", cell: (key) => key.hash },
  { title: "Backlog", name: "backlog", end: true, cell: (key) => <Figure value={key.backlog} show={compact} /> },
  { title: "Holders", name: "holders", end: true, cell: (key) => count(key.holder_count) },
  { title: "Longest wait", name: "wait", end: true, cell: (key) => duration(brokerNow() - key.oldest_due_ms) },
];

interface PauseProps {
  group: string;
  paused: BusyKey;
  mayEnd: boolean;
  onChange: () => void;
}

/** The pause that a job has asked for with `Snooze(whole_key=True)`. */
function Pause({ group, paused, mayEnd, onChange }: PauseProps) {
  const { run, problem } = useAction();
  useEffect(() => void (problem && warn(problem)), [problem]);
  const end = async () => {
    await resumeKey(group, paused.hash).finally(onChange);
    say("Pause ended. Snoozed jobs stay delayed.");
  };
  return (
    <p class="limit-override">
      <span>
        A job has paused the key <b>{paused.hash}</b> until {timestamp(paused.paused_until_ms ?? 0)}
      </span>
      {mayEnd && (
        <Button label={`End the pause of the key ${paused.hash}`} onClick={() => void run(end)}>
          End the pause
        </Button>
      )}
    </p>
  );
}

export function Keys({ queue, operations }: { queue: QueueName; operations: readonly string[] }) {
  const { data, error, reload } = useResource(`${queue.group} ${queue.topic}`, (signal) => getKeys(queue, KEYS_SHOWN, signal), REFRESH_MS);
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (data.value === null) return <Waiting />;
  const busy = data.value.flatMap((key) => key.limit ?? []);
  const overrides = operations.includes("describe_configs") && (
    <Overrides group={queue.group} busy={busy} mayChange={operations.includes("alter_configs")} onChange={reload} />
  );
  if (data.value.length === 0) {
    return (
      <>
        {overrides}
        <Empty icon="queues" title="No job waits for a key.">
          <p>A key is listed here while jobs are due and wait for it.</p>
        </Empty>
      </>
    );
  }
  return (
    <>
      {overrides}
      {data.value
        .filter((key) => key.waits_for === "pause")
        .map((key) => (
          <Pause key={key.hash} group={queue.group} paused={key} mayEnd={operations.includes("read")} onChange={reload} />
        ))}
      <Grid
        name="keys"
        label="Busiest keys"
        columns={COLUMNS}
        rows={data.value}
        keyOf={(key) => key.hash}
        onOpen={(key) => go(linkOf(queue, key))}
        rowHeight={46}
        narrowRowHeight={92}
      />
      <p class="field-note">
        The broker keeps only a hash of each key, so recognize a key by its first job. Backlog counts the jobs that are due and wait, and Holders the other jobs that have the key or its places now.
      </p>
    </>
  );
}
