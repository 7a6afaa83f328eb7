/** One job in a dialog: its present state, its last error with the traceback, and its message. */

import type { ComponentChildren } from "preact";
import { brokerNow } from "../../api/clock";
import { getJob, type QueueName } from "../../api/queues";
import type { Job } from "../../api/types";
import { ago, count, timestamp } from "../../logic/format";
import { partsOfError } from "../../logic/jobs";
import { useResource } from "../../resource";
import { CopyButton } from "../../ui/copy";
import { Dialog } from "../../ui/dialog";
import { Badge, Facts, Notice, Problem, Waiting, type Tone } from "../../ui/page";
import { Contents } from "../topic/message";
import { summaryFacts } from "./summary";

const REFRESH_MS = 3000;

/** What a job's time means in each state. */
export const TIMES: Record<Job["state"], string> = { ready: "Ready since", delayed: "Due", running: "Started", dead: "Failed", finished: "Finished" };
const TONES: Record<Job["state"], Tone> = { ready: "plain", delayed: "warn", running: "accent", dead: "bad", finished: "good" };

interface JobProps {
  queue: QueueName;
  id: string;
  /** The job as a list has it, which is shown until the broker answers. */
  listed: Job | undefined;
  buttons: (job: Job) => ComponentChildren[];
  onClose: () => void;
}

export function JobDialog({ queue, id, listed, buttons, onClose }: JobProps) {
  const { data, error, reload } = useResource(id, (signal) => getJob(queue, id, signal), REFRESH_MS);
  const job = data.value ?? listed;
  const actions = job ? buttons(job) : [];
  return (
    <Dialog title={`Job ${id}`} look="wide" actions={actions.length > 0 && actions} onClose={onClose}>
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      {job ? <JobDetails job={job} /> : error.value === null && <Waiting />}
    </Dialog>
  );
}

function JobDetails({ job }: { job: Job }) {
  const when = (time_ms: number | null) => time_ms && `${timestamp(time_ms)} (${ago(time_ms, brokerNow())})`;
  const facts: [string, ComponentChildren][] = [
    ["State", <Badge tone={TONES[job.state]}>{job.state}</Badge>],
    ...(job.record ? summaryFacts(job.record) : []),
    ["Attempts", job.state !== "finished" && count(job.attempts)],
    [TIMES[job.state], when(job.time_ms)],
    ["Worker", job.worker],
    ["Lock expires", when(job.lock_expires_ms)],
  ];
  return (
    <div class="message job">
      <Facts facts={facts.filter(([, value]) => value)} />
      {job.state === "finished" && <Notice>This job was done or cancelled. The queue keeps no details of finished jobs.</Notice>}
      {job.error !== null && <LastError error={job.error} />}
      {job.record ? <Contents record={job.record} fileName={`job-${job.id}`} /> : job.state !== "finished" && <Notice>Its message is no longer stored.</Notice>}
    </div>
  );
}

function LastError({ error }: { error: string }) {
  const { summary, traceback } = partsOfError(error);
  return (
    <section>
      <header class="part-head">
        <h3>Last error</h3>
        <CopyButton text={() => error} what="Error" />
      </header>
      <div class="failure">
        <p>{summary}</p>
        {traceback && (
          <pre class="payload" tabIndex={0}>
            {traceback}
          </pre>
        )}
      </div>
    </section>
  );
}
