/** The schedules that send periodic messages to a topic. */

import { getSchedules, type Schedule } from "../../api/schedules";
import { duration, timestamp } from "../../logic/format";
import { useResource } from "../../resource";
import { Grid, type Column } from "../../ui/grid";
import { Badge, Empty, Notice, Problem, Waiting } from "../../ui/page";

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

export function Schedules({ topic }: { topic: string }) {
  const { data, error, reload } = useResource(topic, (signal) => getSchedules(signal, topic), REFRESH_MS);
  const rows = data.value;
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (rows === null) return <Waiting />;
  if (rows.length === 0) return <NoSchedules />;
  const held = rows.find((row) => row.problem !== null);
  return (
    <>
      {held && (
        <Notice tone="warn">
          <p>
            <b>{held.name}</b> is held up: {held.problem}
          </p>
        </Notice>
      )}
      <Grid name="schedules" label="Schedules" columns={COLUMNS} rows={rows} keyOf={(row) => row.name} />
      <p class="field-note">Ticks are shown in your time zone, {Intl.DateTimeFormat().resolvedOptions().timeZone}.</p>
    </>
  );
}

function NoSchedules() {
  return (
    <Empty icon="clock" title="This topic has no schedules">
      <p>
        A schedule sends a message at regular times. Create one with <span class="mono">logmq schedule set</span>.
      </p>
    </Empty>
  );
}
