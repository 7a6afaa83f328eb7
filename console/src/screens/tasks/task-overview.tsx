/** How an application or one of its tasks is doing: its history, its releases, its failures, and its tasks. */

import { useEffect } from "preact/hooks";
import { Refusal } from "../../api/client";
import { getFailures, getTaskHistory } from "../../api/application";
import type { Scope } from "../../api/tasks";
import { useResource } from "../../resource";
import { Notice, Problem } from "../../ui/page";
import { ActiveOverrides } from "./active-overrides";
import { Activity } from "./activity";
import { useMayChange } from "./change-jobs";
import { Failures } from "./failures";
import { tasksLink } from "./links";
import { Releases } from "./releases";
import { TaskTable } from "./task-table";

const REFRESH_MS = 5000;

interface Props {
  scope: Scope;
  /** These two are empty for all. */
  task: string;
  release: string;
}

export function TaskOverview({ scope, task, release }: Props) {
  const mayChange = useMayChange(scope.group);
  const history = useResource(task, (signal) => getTaskHistory(scope, task, signal), REFRESH_MS);
  // The releases are compared by all failures, also while the list is narrowed to one of them.
  const failures = useResource(
    release,
    async (signal) => {
      const all = await getFailures(scope, task, "", signal);
      return { release, all, shown: release === "" ? all : await getFailures(scope, task, release, signal) };
    },
    REFRESH_MS,
  );
  const activity = history.data.value;
  useEffect(() => void (activity?.is_counting && history.reload()), [activity]);

  const failed = failures.data.value;
  const failure = failures.error.value;
  const isForbidden = failure instanceof Refusal && failure.status === 403;
  const hasRun = activity !== null && [activity.day.done, activity.day.retried, activity.day.failed].some((counts) => counts.some(Boolean));
  const unreadable = failed?.all.unreadable_queues ?? [];
  const releaseLink = (chosen: string) => tasksLink("", scope, { task, release: chosen === release ? "" : chosen });
  return (
    <>
      <ActiveOverrides group={scope.group} task={task} />
      {history.error.value !== null && <Problem error={history.error.value} onRetry={history.reload} />}
      {hasRun && <Activity history={activity} withDurations={task !== ""} isResolved={failed?.all.job_count === 0 && unreadable.length === 0} />}
      {hasRun && activity.releases.length > 0 && <Releases releases={activity.releases} failed={failed?.all.releases ?? null} chosen={release} linkOf={releaseLink} />}
      {isForbidden && <Notice tone="warn">You may not read these queues, so their failed jobs are not shown.</Notice>}
      {unreadable.length > 0 && <Notice tone="warn">You may not read these queues, so their failed jobs are missing: {unreadable.join(", ")}</Notice>}
      {failure !== null && !isForbidden && <Problem error={failure} onRetry={failures.reload} />}
      {failed !== null && (failed.all.total > 0 || failed.release !== "") && (
        <Failures scope={scope} task={task} release={failed.release} failures={failed.shown} allGroups={failed.all.groups} mayChange={mayChange} onChange={failures.reload} />
      )}
      <TaskTable scope={scope} task={task} />
    </>
  );
}
