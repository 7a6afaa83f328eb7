/** The trees of an application, the open and the failed ones first, each with its root, its counts and what it waits for. */

import { useSignal } from "@preact/signals";
import { getTrees, type Tree } from "../../api/application";
import { brokerNow } from "../../api/clock";
import { count, duration, timestamp } from "../../logic/format";
import { useResource } from "../../resource";
import { go } from "../../router";
import { none } from "../../session";
import { Button, Select } from "../../ui/controls";
import { Grid, type Column } from "../../ui/grid";
import { Empty, Problem, Waiting } from "../../ui/page";
import { TaskName } from "../../ui/task-name";
import { StateBadge } from "../queue/state-badge";
import { tasksLink } from "./links";
import { MEMBER_STATES } from "./tree";

/** For each request, the broker goes through the uuids of all trees. */
const REFRESH_MS = 5000;
const STATES = ["open", "failed", "cancelled", "done"];

/** An empty `state` stands for all. */
export function TreeList({ group, state }: { group: string; state: string }) {
  // The cursors of the pages up to the one that is shown.
  const cursors = useSignal([""]);
  const after = cursors.value.at(-1)!;
  const { data, error, reload } = useResource(after, async (signal) => ({ after, ...(await getTrees(group, state, after, signal)) }), REFRESH_MS);
  const page = data.value;
  const next = page?.after === after ? page.next : null;
  const scope = { group, queue: "" };
  const linkOf = (tree: Tree) => tasksLink("jobs", scope, { tree: tree.root });
  return (
    <>
      <div class="toolbar">
        <Select label="State" value={state} options={[["", "Any state"], ...STATES.map((one) => [one, one] as const)]} onChange={(state) => go(tasksLink("trees", scope, { state }))} />
      </div>
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      {page === null && error.value === null && <Waiting />}
      {page?.trees.length === 0 && (
        <Empty icon="trees" title={none(`${after && "more "}${state && `${state} `}trees`)}>
          <p>
            A job that is enqueued with <code>tree=True</code> is listed here, together with all the jobs that it starts.
          </p>
        </Empty>
      )}
      {!!page?.trees.length && (
        <Grid name="trees" label="Trees" columns={columnsOf(linkOf)} rows={page.trees} keyOf={(tree) => tree.root} onOpen={(tree) => go(linkOf(tree))} rowHeight={88} narrowRowHeight={132} />
      )}
      {(after !== "" || next !== null) && (
        <div class="pager">
          {after !== "" && <Button onClick={() => (cursors.value = cursors.value.slice(0, -1))}>Previous page</Button>}
          {next !== null && <Button onClick={() => (cursors.value = [...cursors.value, next])}>Next page</Button>}
        </div>
      )}
    </>
  );
}

function columnsOf(linkOf: (tree: Tree) => string): Column<Tree>[] {
  const root = (tree: Tree) => (
    <div class="job-summary">
      <div class="task">
        <a class="name" href={linkOf(tree)} tabIndex={-1}>
          <TaskName>{tree.task ?? tree.root}</TaskName>
        </a>{" "}
        <span>{tree.arguments}</span>
      </div>
    </div>
  );
  const members = (tree: Tree) => (
    <div class="tree-members">
      <p>
        <StateBadge state={tree.state} />{" "}
        {MEMBER_STATES.filter((state) => tree[state] > 0)
          .map((state) => `${count(tree[state])} ${state}`)
          .join(" · ")}
      </p>
      {tree.waits_for && (
        <p class="quiet" title={tree.waits_for}>
          waits for {tree.waits_for}
        </p>
      )}
    </div>
  );
  const age = ({ enqueued_ms }: Tree) => (enqueued_ms ? <time title={timestamp(enqueued_ms)}>{duration(brokerNow() - enqueued_ms)}</time> : "–");
  return [
    { title: "Root", name: "call", cell: root },
    { title: "Members", name: "members", cell: members },
    { title: "Age", name: "age", end: true, cell: age },
  ];
}
