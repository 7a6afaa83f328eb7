/** The overrides of limits that are in force, on the pages of an application and its tasks. They outlast the backlog for which they were set. */

import { useSignal } from "@preact/signals";
import { getGroup } from "../../api/broker";
import { getOverrides, type Override, setOverride } from "../../api/queues";
import { getWorkers } from "../../api/tasks";
import { useResource } from "../../resource";
import { Button } from "../../ui/controls";
import { FormDialog } from "../../ui/form-dialog";
import { Notice } from "../../ui/page";
import { numbersText } from "../queue/overrides";

const REFRESH_MS = 10_000;

/** An empty `task` stands for all. Only workers know the limit of a task, so a task without a worker gets all overrides. */
async function overridesOf(group: string, task: string, signal: AbortSignal): Promise<Override[]> {
  const overrides = await getOverrides(group, signal);
  if (task === "" || overrides.length === 0) return overrides;
  const workers = (await getWorkers({ group, queue: "" }, signal)).filter(({ tasks }) => tasks?.includes(task));
  const limits = [task, ...workers.map(({ task_limits }) => task_limits?.[task])];
  return overrides.filter(({ limit }) => workers.length === 0 || limits.includes(limit));
}

export function ActiveOverrides({ group, task }: { group: string; task: string }) {
  const operations = useResource(group, (signal) => getGroup(group, signal)).data.value?.operations ?? [];
  const maySee = operations.includes("describe_configs");
  const { data, reload } = useResource(String(maySee), async (signal) => (maySee ? overridesOf(group, task, signal) : []), REFRESH_MS);
  const clearing = useSignal<Override | null>(null);
  const chosen = clearing.value;
  return (
    <>
      {data.value?.map((override) => (
        <Notice key={override.limit} tone="warn">
          <p class="limit-override">
            <span>
              The limit <b>{override.limit}</b> is overridden with {numbersText(override)}.
            </span>
            {operations.includes("alter_configs") && (
              <Button label={`Clear the override of ${override.limit}`} onClick={() => (clearing.value = override)}>
                Clear…
              </Button>
            )}
          </p>
        </Notice>
      ))}
      {chosen && (
        <FormDialog
          title={`Clear the override of ${chosen.limit}?`}
          action="Clear the override"
          submit={() => setOverride(group, { limit: chosen.limit, max_in_progress: null, rate: null })}
          done="Override cleared"
          onDone={reload}
          onClose={() => (clearing.value = null)}
        >
          <p>Each job of the limit uses its own numbers again instead of {numbersText(chosen)}. That applies at once, in all queues.</p>
        </FormDialog>
      )}
    </>
  );
}
