/** The schedules that send periodic messages to a topic. */

import { getSchedules, type Schedule } from "../../api/schedules";
import type { Topic } from "../../api/types";
import { duration, timestamp } from "../../logic/format";
import { useResource } from "../../resource";
import { Grid, type Column } from "../../ui/grid";
import { Badge, Empty, Problem, Waiting } from "../../ui/page";

const REFRESH_MS = 3000;

const tick = (time_ms: number | null) => (time_ms === null ? <span class="none">–</span> : timestamp(time_ms).replace(/\.\d+$/, ""));

const COLUMNS: Column<Schedule>[] = [
  {
    title: "Schedule",
    name: "name",
    cell: (row) => (
      <>
        <span class="name">{row.name}</span>
        {row.problem !== null && (
          <Badge tone="warn" title={row.problem}>
            problem
          </Badge>
        )}
      </>
    ),
  },
  {
    title: "When",
    name: "when",
    cell: (row) =>
      row.every_ms === null ? (
        <span>
          <span class="mono">{row.cron}</span> <span class="quiet">{row.timezone}</span>
        </span>
      ) : (
        `every ${duration(row.every_ms)}`
      ),
  },
  { title: "Next tick", name: "next", cell: (row) => tick(row.next_tick_ms) },
  { title: "Last tick", name: "last", cell: (row) => tick(row.last_tick_ms) },
  { title: "Owner", name: "owner", cell: (row) => row.owner.replace(/^User:/, "") },
];

export function Schedules({ topic }: { topic: Topic }) {
  const { data, error, reload } = useResource(topic.name, (signal) => getSchedules(topic.name, signal), REFRESH_MS);
  const rows = data.value;
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (rows === null) return <Waiting />;
  if (rows.length > 0) return <Grid name="schedules" label="Schedules" columns={COLUMNS} rows={rows} keyOf={(row) => row.name} />;
  return (
    <Empty icon="topics" title="This topic has no schedules">
      <p>
        A schedule sends a message at regular times. Create one with <span class="mono">logmq schedule set</span>.
      </p>
    </Empty>
  );
}
