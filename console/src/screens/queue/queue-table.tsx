/** Queues with the numbers of their jobs. */

import { useSignal } from "@preact/signals";
import { brokerNow } from "../../api/clock";
import type { QueueName } from "../../api/queues";
import type { ListedState, QueueRow } from "../../api/types";
import { isUnattended, waitingSince } from "../../logic/attention";
import { compact, count, duration } from "../../logic/format";
import { rateText } from "../../logic/jobs";
import { sorted } from "../../logic/sorting";
import { go, link } from "../../router";
import { Figure } from "../../ui/figure";
import { Grid, type Column, type Sorting } from "../../ui/grid";
import { Badge } from "../../ui/page";

export const STATES: Record<ListedState, string> = { ready: "Ready", delayed: "Delayed", waiting: "Waiting", running: "Running", failed: "Failed" };
export const JOB_STATES = Object.keys(STATES) as ListedState[];

/** Without a tab, the page opens at the ready jobs. */
export function queueLink({ group, topic }: QueueName, tab?: string): string {
  return link("queues", group, topic, ...(tab ? [tab] : []));
}

const COLUMNS: Column<QueueRow>[] = [
  {
    title: "Queue",
    name: "name",
    sortable: true,
    cell: (row) => (
      <>
        <a class="name" href={queueLink(row)} tabIndex={-1}>
          {row.topic} <span class="quiet">for {row.group}</span>
        </a>
        {row.paused && <Badge tone="warn">paused</Badge>}
        {isUnattended(row, brokerNow()) && <Badge tone="warn">no worker</Badge>}
        {row.rate_limit !== null && <Badge title="The rate limit">at most {rateText(row.rate_limit)}</Badge>}
        {row.problems.length > 0 && (
          <Badge tone="warn" title={row.problems.join("\n")}>
            problem
          </Badge>
        )}
      </>
    ),
  },
  ...JOB_STATES.map(
    (state): Column<QueueRow> => ({
      title: STATES[state],
      name: state,
      end: true,
      sortable: true,
      cell: (row) => <Figure value={row[state]} show={compact} />,
    }),
  ),
  {
    title: "Longest wait",
    name: "wait",
    end: true,
    sortable: true,
    cell: (row) => (waitingSince(row) === null ? <span class="none">–</span> : duration(brokerNow() - waitingSince(row)!)),
  },
  { title: "Workers", name: "workers", end: true, sortable: true, cell: (row) => <Figure value={row.worker_count} show={count} /> },
];

const keyOf = (row: QueueRow) => `${row.topic} ${row.group}`;

const SORT_KEYS: Record<string, (row: QueueRow) => string | number> = {
  name: keyOf,
  ...Object.fromEntries(JOB_STATES.map((state) => [state, (row: QueueRow) => row[state]])),
  wait: (row) => -(waitingSince(row) ?? Number.MAX_SAFE_INTEGER),
  workers: (row) => row.worker_count,
};

export function QueueTable({ queues }: { queues: readonly QueueRow[] }) {
  const sorting = useSignal<Sorting>({ column: "name", descending: false });
  return (
    <Grid
      name="queues"
      label="Queues"
      columns={COLUMNS}
      rows={sorted(queues, SORT_KEYS[sorting.value.column]!, sorting.value.descending)}
      keyOf={keyOf}
      onOpen={(row) => go(queueLink(row))}
      sorting={sorting.value}
      onSort={(value) => (sorting.value = value)}
      narrowRowHeight={82}
    />
  );
}
