/** The schedules of all topics or of one, with the messages that they send. */

import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { prospectsInAllQueues } from "../api/prospects";
import { getSchedules, getUnattended, runSchedule, type Neglect, type Schedule } from "../api/schedules";
import { duration, plural, timestamp } from "../logic/format";
import { withProspects } from "../logic/prospects";
import { taskOf } from "../logic/tasks";
import { useResource } from "../resource";
import { link } from "../router";
import { mayMissSome, none, useMayUseTopic } from "../session";
import { Button, SearchBox } from "../ui/controls";
import { Dialog } from "../ui/dialog";
import { FormDialog } from "../ui/form-dialog";
import { Grid, type Column } from "../ui/grid";
import { onDemand } from "../ui/on-demand";
import { Badge, Empty, Facts, Notice, Page, Problem, Waiting } from "../ui/page";
import { TaskName } from "../ui/task-name";
import { Summary, summaryFacts } from "./queue/summary";
import { Contents } from "./topic/message";

const ScheduleRuns = onDemand(async () => (await import("./schedule-runs")).ScheduleRuns);

const REFRESH_MS = 5000;
const TOPICS_NAMED = 3;

const keyOf = (row: Schedule) => `${row.topic}/${row.name}`;

const sendsTasks = ({ topic }: Schedule) => topic.includes(".queue.");

const tick = (time_ms: number | null) => (time_ms === null ? <span class="none">–</span> : timestamp(time_ms).replace(/\.\d+$/, ""));

export function SchedulesScreen() {
  return (
    <Page title="Schedules">
      <Schedules />
    </Page>
  );
}

export function Schedules({ topic }: { topic?: string }) {
  const { data, error, reload } = useResource(topic ?? "", (signal) => getSchedules(signal, topic, true), REFRESH_MS);
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (data.value === null) return <Waiting />;
  if (data.value.length === 0) return <NoSchedules title={topic === undefined ? none("schedules") : "This topic has no schedules"} />;
  return <ScheduleList rows={data.value} />;
}

function ScheduleList({ rows }: { rows: Schedule[] }) {
  const topics = [...new Set(rows.map((row) => row.topic))];
  const unattended = useResource(topics.join(), (signal) => getUnattended(topics, signal), REFRESH_MS).data.value ?? new Map<string, Neglect>();
  const search = useSignal("");
  const openKey = useSignal<string | null>(null);

  const wanted = search.value.trim().toLowerCase();
  const found = rows.filter((row) => keyOf(row).toLowerCase().includes(wanted));
  const held = rows.find((row) => row.problem !== null);
  const open = rows.find((row) => keyOf(row) === openKey.value);
  return (
    <div class="schedules">
      {held && (
        <Notice tone="warn">
          <p>
            <b>{held.name}</b> is held up: {held.problem}
          </p>
        </Notice>
      )}
      <Unattended unattended={unattended} reason="paused" />
      <Unattended unattended={unattended} reason="no worker" />
      <div class="toolbar">
        <SearchBox label="Search schedules" hint="Search by name or topic" value={search.value} onInput={(value) => (search.value = value)} />
      </div>
      {found.length > 0 ? (
        <Grid
          name="schedules"
          label="Schedules"
          columns={columnsOf(unattended)}
          rows={found}
          keyOf={keyOf}
          onOpen={(row) => (openKey.value = keyOf(row))}
          rowHeight={54}
          narrowRowHeight={86}
        />
      ) : (
        <Empty icon="search" title="No matching schedules.">
          <p class="mono">{search}</p>
        </Empty>
      )}
      <p class="field-note">Ticks are shown in your time zone, {Intl.DateTimeFormat().resolvedOptions().timeZone}.</p>
      {open && <ScheduleDialog schedule={open} onClose={() => (openKey.value = null)} />}
    </div>
  );
}

function Unattended({ unattended, reason }: { unattended: ReadonlyMap<string, Neglect>; reason: Neglect }) {
  const topics = [...unattended.keys()].filter((topic) => unattended.get(topic) === reason);
  if (topics.length === 0) return null;
  const others = topics.length - TOPICS_NAMED;
  return (
    <Notice tone="warn">
      <p>
        {reason === "paused" ? "The queue is paused for" : "No worker or consumer group is working on"} <b>{topics.slice(0, TOPICS_NAMED).join(", ")}</b>
        {others > 0 && ` and ${plural(others, "more topic")}`}. {reason === "paused" ? "Scheduled jobs wait until you resume it." : "Start a worker."}
        {mayMissSome() && " Only the groups that you may see were checked."}
      </p>
    </Notice>
  );
}

function columnsOf(unattended: ReadonlyMap<string, Neglect>): Column<Schedule>[] {
  const name = (row: Schedule) => (
    <>
      <div class="two-lines">
        <span class="name">
          <TaskName>{row.name}</TaskName>
        </span>
        <span class="quiet">{row.topic}</span>
      </div>
      {row.problem !== null && <Badge tone="warn">problem</Badge>}
      {row.problem === null && unattended.has(row.topic) && <Badge tone="warn">{unattended.get(row.topic)}</Badge>}
    </>
  );
  const ticks = (row: Schedule) => (
    <div class="two-lines">
      <span>{tick(row.next_tick_ms)}</span>
      {row.last_tick_ms !== null && <span class="quiet">last {tick(row.last_tick_ms)}</span>}
    </div>
  );
  return [
    { title: "Schedule", name: "name", cell: name },
    { title: "Message", name: "message", cell: (row) => (row.message ? <Summary message={row.message} isTask={sendsTasks(row)} /> : <span class="none">not shown</span>) },
    { title: "When", name: "when", cell: (row) => <div class="two-lines">{timingOf(row)}</div> },
    { title: "Next tick", name: "next", end: true, cell: ticks },
  ];
}

function timingOf({ every_ms, cron, timezone }: Schedule) {
  if (every_ms !== null) return <span>every {duration(every_ms)}</span>;
  return (
    <>
      <span class="mono">{cron}</span> <span class="quiet">{timezone}</span>
    </>
  );
}

/** One schedule with its message and its last runs, and the button that runs the schedule now. */
function ScheduleDialog({ schedule, onClose }: { schedule: Schedule; onClose: () => void }) {
  const { name, topic, message } = schedule;
  const mayRun = useMayUseTopic(topic, "write");
  const isAsking = useSignal(false);
  if (isAsking.value) {
    return (
      <FormDialog
        title={`Run ${name} now?`}
        action="Run now"
        submit={async () => prospectsInAllQueues(topic, await runSchedule(schedule))}
        done={(prospects) => withProspects(`Sent the message of ${name}`, prospects)}
        isUnrepeatable
        ifUnknown={`The message may already have been sent. Before you try again, look at the newest messages of ${topic}.`}
        onClose={onClose}
      >
        <p>Its message is sent to {topic} once more. The next tick stays as it is.</p>
      </FormDialog>
    );
  }

  const facts: [string, ComponentChildren][] = [
    ["Topic", <a href={link("topics", topic)}>{topic}</a>],
    ...(message ? summaryFacts(message, sendsTasks(schedule)) : []),
    ["When", timingOf(schedule)],
    ["Next tick", tick(schedule.next_tick_ms)],
    ["Last tick", tick(schedule.last_tick_ms)],
    ["Owner", schedule.owner.replace(/^User:/, "")],
    ["Problem", schedule.problem],
  ];
  return (
    <Dialog title={`Schedule ${name}`} look="wide" actions={mayRun && <Button onClick={() => (isAsking.value = true)}>Run now…</Button>} onClose={onClose}>
      <div class="message job">
        <Facts facts={facts.filter(([, value]) => value)} />
        {message && <ScheduleRuns schedule={schedule} task={taskOf(message, sendsTasks(schedule))?.name ?? ""} />}
        {message ? (
          <Contents key={JSON.stringify(message)} record={message} fileName={`schedule-${name}`} />
        ) : (
          <Notice>The message is shown only to those who may read the topic.</Notice>
        )}
      </div>
    </Dialog>
  );
}

function NoSchedules({ title }: { title: string }) {
  return (
    <Empty icon="clock" title={title}>
      <p>
        A schedule sends a message at regular times. Create one with <span class="mono">logmq schedule set</span>.
      </p>
    </Empty>
  );
}
