/** A tree of jobs above the search of its members: its progress, its counts, its first failures, and the buttons that cancel and retry it. */

import { useSignal } from "@preact/signals";
import { useState } from "preact/hooks";
import { cancelRunningTree, getTree, retryTree, type Tree } from "../../api/application";
import { newIdempotencyKey, type JobAction } from "../../api/queues";
import { NO_FILTER, searchJobs } from "../../api/tasks";
import { count, plural } from "../../logic/format";
import { partsOfError } from "../../logic/jobs";
import { useResource } from "../../resource";
import { Button } from "../../ui/controls";
import { FormDialog } from "../../ui/form-dialog";
import { Notice, Problem } from "../../ui/page";
import { JobLink } from "../queue/related-jobs";
import { StateBadge } from "../queue/state-badge";
import { keyOf } from "./found-jobs";
import { tasksLink } from "./links";

const REFRESH_MS = 1000;
const FAILURES_SHOWN = 5;
/** A search can select the members that these count. Pending members are in several states. */
const SEARCHED = ["running", "done", "failed", "cancelled", "expired"] as const;

interface Props {
  group: string;
  root: string;
  mayChange: boolean;
  onChange: () => void;
}

export function TreeSection({ group, root, mayChange, onChange }: Props) {
  const { data, error, reload } = useResource(root, (signal) => getTree(group, root, signal), REFRESH_MS);
  const asking = useSignal<JobAction | null>(null);
  const tree = data.value;
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (tree === null) return null;

  const ended = tree.total - tree.pending - tree.running;
  const link = (filters: Record<string, string>) => tasksLink("jobs", { group, queue: "" }, { tree: root, ...filters });
  const onDone = () => {
    reload();
    onChange();
  };
  return (
    <section class="task-section tree" aria-label="Tree">
      <header>
        <h2>Tree</h2>
        <StateBadge state={tree.state} />
        <span class="quiet">
          of job <JobLink queue={{ group, topic: "" }} id={root} />
        </span>
        {mayChange && (
          <div class="actions">
            {tree.failed > 0 && !tree.state.startsWith("cancel") && <Button onClick={() => (asking.value = "retry")}>Retry tree…</Button>}
            {tree.state === "running" && <Button onClick={() => (asking.value = "cancel")}>Cancel tree…</Button>}
          </div>
        )}
      </header>
      <progress aria-label="Members that have ended" value={ended} max={Math.max(1, tree.total)} />
      <div class="facts">
        <b>
          {count(ended)} of {!tree.exact && "about "}
          {count(tree.total)} ended
        </b>
        <span>{count(tree.pending)} pending</span>
        {SEARCHED.map((state) => (
          <a key={state} href={link({ state })}>
            {count(tree[state])} {state}
          </a>
        ))}
      </div>
      {tree.waits_for && <Notice tone="warn">The tree waits for {tree.waits_for}.</Notice>}
      {tree.ended_ms !== null && !tree.exact && <Notice tone="warn">Members may be missing, since the broker may have lost data while they left an outbox.</Notice>}
      {tree.failed > 0 && <Failures group={group} tree={tree} link={link} />}
      {asking.value && <Confirm action={asking.value} group={group} root={root} onDone={onDone} onClose={() => (asking.value = null)} />}
    </section>
  );
}

function Failures({ group, tree, link }: { group: string; tree: Tree; link: (filters: Record<string, string>) => string }) {
  const filter = { ...NO_FILTER, group, queue: "", tree: tree.root, state: "failed" };
  const question = String(Math.min(tree.failed, FAILURES_SHOWN));
  const jobs = useResource(question, (signal) => searchJobs(filter, "", signal, FAILURES_SHOWN), 10 * REFRESH_MS).data.value?.jobs ?? [];
  return (
    <ol class="attempts" aria-label="Failed members">
      {jobs.map((job) => (
        <li key={keyOf(job)}>
          <StateBadge state="failed" />
          <div>
            <a href={link({ state: "failed", job: keyOf(job) })}>{job.task ?? `job ${job.id}`}</a> {partsOfError(job.error ?? "").summary}
          </div>
        </li>
      ))}
    </ol>
  );
}

function Confirm({ action, group, root, ...dialog }: { action: JobAction; group: string; root: string; onDone: () => void; onClose: () => void }) {
  const [key] = useState(newIdempotencyKey); // after a lost response, the button repeats the same request
  const shared = { ...dialog, dismiss: "Close", ifUnknown: "The request may have been carried out. You can send it again, since it acts only once." };
  if (action === "retry") {
    return (
      <FormDialog title="Retry this tree?" action="Retry tree" submit={() => retryTree(group, root, key)} done={(retried) => `Retried ${plural(retried, "job")}`} {...shared}>
        <p>All failed members start again with their first attempt. The jobs that have failed with the tree wait for its new end.</p>
      </FormDialog>
    );
  }
  const done = ({ state }: Tree) => (state === "done" ? { warning: "The tree was already done" } : "Cancelled the tree");
  return (
    <FormDialog danger title="Cancel this tree?" action="Cancel tree" submit={() => cancelRunningTree(group, root)} done={done} {...shared}>
      <p>All unfinished members are cancelled, also those that are running or arrive later. A cancelled tree cannot be retried.</p>
    </FormDialog>
  );
}
