/** How the last jobs of a schedule have ended, in the queues of its topic. */

import { brokerNow } from "../api/clock";
import { getQueues } from "../api/queues";
import type { Schedule } from "../api/schedules";
import { NO_FILTER, searchJobs, type FoundJob, type JobFilter } from "../api/tasks";
import { ago, span, timestamp } from "../logic/format";
import { partsOfError, queueName } from "../logic/jobs";
import { useResource } from "../resource";
import { Problem } from "../ui/page";
import { StateBadge } from "./queue/state-badge";
import { keyOf } from "./tasks/found-jobs";
import { tasksLink } from "./tasks/links";
import "../styles/tasks.css";

const SHOWN = 5;
/** Each page takes the broker up to half a second. */
const PAGES_MAX = 20;

interface Runs {
  filter: JobFilter;
  jobs: FoundJob[];
  isComplete: boolean;
}

async function lastRuns(filter: JobFilter, signal: AbortSignal): Promise<Runs> {
  const jobs: FoundJob[] = [];
  let after: string | null = "";
  for (let number = 0; number < PAGES_MAX && after !== null && jobs.length < SHOWN; number += 1) {
    const page = await searchJobs(filter, after, signal, SHOWN - jobs.length);
    jobs.push(...page.jobs);
    after = page.next;
  }
  return { filter, jobs, isComplete: after === null };
}

/** `task` makes the search much quicker. */
export function ScheduleRuns({ schedule, task }: { schedule: Schedule; task: string }) {
  const { data, error, reload } = useResource(String(schedule.last_tick_ms), async (signal) => {
    const queues = (await getQueues(signal)).filter(({ topic }) => topic === schedule.topic);
    return Promise.all(queues.map((row) => lastRuns({ ...NO_FILTER, group: row.group, queue: queueName(row), task, schedule: schedule.name }, signal)));
  });
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  return <>{data.value?.map((runs, _, all) => <RunList key={runs.filter.group} runs={runs} namesGroup={all.length > 1} />)}</>;
}

function RunList({ runs: { filter, jobs, isComplete }, namesGroup }: { runs: Runs; namesGroup: boolean }) {
  const { group, queue, task, schedule } = filter;
  const linkTo = (job: string) => tasksLink("jobs", { group, queue }, { task, schedule, job });
  const title = namesGroup ? `Last runs in ${group}` : "Last runs";
  return (
    <section class="schedule-runs" aria-label={title}>
      <h3>{title}</h3>
      {jobs.length === 0 && isComplete && <p class="quiet">No run is on record. Records are kept for a day by default.</p>}
      <ol>
        {jobs.map((job) => (
          <li key={job.id}>
            <StateBadge state={job.state} />
            <a href={linkTo(keyOf(job))} title={job.time_ms === null ? "" : timestamp(job.time_ms)}>
              {job.time_ms === null ? `job ${job.id}` : ago(job.time_ms, brokerNow())}
            </a>
            <span class="quiet">{noteOf(job)}</span>
          </li>
        ))}
      </ol>
      {!isComplete && <a href={linkTo("")}>Find older runs</a>}
    </section>
  );
}

function noteOf({ error, ended }: FoundJob): string {
  if (error && ended?.outcome !== "done") return partsOfError(error).summary;
  return ended?.started_ms ? `in ${span(ended.finished_ms - ended.started_ms)}` : "";
}
