/** A tree of jobs above the search of its members: its root, its progress, its counts, its first failures, and the buttons that cancel and retry it. */

import { useSignal } from "@preact/signals";
import { useState } from "preact/hooks";
import { cancelRunningTree, getTree, retryTree, type Tree } from "../../api/application";
import { brokerNow } from "../../api/clock";
import { newIdempotencyKey, type JobAction } from "../../api/queues";
import { NO_FILTER, searchJobs } from "../../api/tasks";
import { ago, count, plural, timestamp } from "../../logic/format";
import { partsOfError } from "../../logic/jobs";
import { useResource } from "../../resource";
import { Button } from "../../ui/controls";
import { FormDialog } from "../../ui/form-dialog";
import { Facts, Notice, Problem } from "../../ui/page";
import { JobLink } from "../queue/related-jobs";
import { StateBadge } from "../queue/state-badge";
import { keyOf } from "./found-jobs";
import { tasksLink } from "./links";

const REFRESH_MS = 1000;
const FAILURES_SHOWN = 5;
/** The counts of a tree. A search for one of these states finds the members that it counts. */
export const MEMBER_STATES = ["pending", "running", "done", "failed", "cancelled", "expired"] as const;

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
        {!!tree.enqueued_ms && (
          <time class="quiet" title={timestamp(tree.enqueued_ms)}>
            enqueued {ago(tree.enqueued_ms, brokerNow())}
          </time>
        )}
        {mayChange && (
          <div class="actions">
            {tree.failed > 0 && !tree.state.startsWith("cancel") && <Button onClick={() => (asking.value = "retry")}>Retry tree…</Button>}
            {tree.state === "running" && <Button onClick={() => (asking.value = "cancel")}>Cancel tree…</Button>}
          </div>
        )}
      </header>
      {tree.task && (
        <p class="tree-call">
          <Call {...tree} />
        </p>
      )}
      <progress aria-label="Members that have ended" value={ended} max={Math.max(1, tree.total)} />
      <div class="facts">
        <b>
          {count(ended)} of {!tree.exact && "about "}
          <a href={link({})}>{count(tree.total)}</a> ended
        </b>
        {MEMBER_STATES.map((state) => (
          <a key={state} href={link({ state })}>
            {count(tree[state])} {state}
          </a>
        ))}
      </div>
      {tree.waits_for && <Notice tone="warn">The tree waits for {tree.waits_for}.</Notice>}
      {tree.ended_ms !== null && !tree.exact && <Notice tone="warn">Members may be missing, since the broker may have lost data while they left an outbox.</Notice>}
      {tree.failed > 0 && <Failures group={group} tree={tree} link={link} />}
      {asking.value && <Confirm action={asking.value} group={group} tree={tree} onDone={onDone} onClose={() => (asking.value = null)} />}
    </section>
  );
}

/** A task with its arguments, if the broker still has them. */
function Call({ task, arguments: given }: Pick<Tree, "task" | "arguments">) {
  return (
    <>
      <b>{task}</b> <span class="mono">{given}</span>
    </>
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
            <a href={link({ state: "failed", job: keyOf(job) })}>{job.task ?? `job ${job.id}`}</a> <span class="mono">{job.arguments}</span>
            <p class="quiet">{partsOfError(job.error ?? "").summary}</p>
          </div>
        </li>
      ))}
    </ol>
  );
}

function Confirm({ action, group, tree, ...dialog }: { action: JobAction; group: string; tree: Tree; onDone: () => void; onClose: () => void }) {
  const [key] = useState(newIdempotencyKey); // after a lost response, the button repeats the same request
  const shared = { ...dialog, dismiss: "Close", ifUnknown: "The request may have been carried out. You can send it again, since it acts only once." };
  const { root, retryable = 0 } = tree;
  const facts = <Facts facts={[["Root", tree.task ? <Call {...tree} /> : "no longer stored"], ["Uuid", root]]} />;
  if (action === "retry") {
    return (
      <FormDialog title="Retry this tree?" action="Retry tree" submit={() => retryTree(group, root, key)} done={(retried) => `Retried ${plural(retried, "job")}`} {...shared}>
        {facts}
        <p>
          <b>{plural(retryable, "failed member")}</b> will start again with the first attempt. The jobs that have failed with the tree wait for its new end.
        </p>
        {tree.failed > retryable && <p>{plural(tree.failed - retryable, "failed member")} cannot be retried, since the queue keeps no failed jobs.</p>}
      </FormDialog>
    );
  }
  const done = ({ state }: Tree) => (state === "done" ? { warning: "The tree was already done" } : "Cancelled the tree");
  return (
    <FormDialog danger title="Cancel this tree?" action="Cancel tree" submit={() => cancelRunningTree(group, root)} done={done} {...shared}>
      {facts}
      <p>
        All unfinished members are cancelled: now {count(tree.pending)} pending and {count(tree.running)} running, and all that arrive later. A cancelled tree cannot be retried.
      </p>
    </FormDialog>
  );
}
