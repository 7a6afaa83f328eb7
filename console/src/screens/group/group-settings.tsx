/** The settings that apply to a group of its type. */

import { getTopics } from "../../api/broker";
import { changeGroupSetting, getGroupSettings } from "../../api/queues";
import type { Group, Queue } from "../../api/types";
import { groupLoss } from "../../logic/losses";
import { useResource } from "../../resource";
import { Problem, Waiting } from "../../ui/page";
import { SettingList } from "../../ui/setting-list";

const REFRESH_MS = 10_000;
/** The name of a result topic begins with that of its queue, and is cut after more characters than this. */
const UNCUT_LENGTH = 200;

async function getResultTopics(queues: Queue[], signal: AbortSignal) {
  const starts = queues.map(({ topic }) => `results.${topic}.`.slice(0, UNCUT_LENGTH));
  const topics = starts.length === 0 ? [] : (await getTopics("results.", false, signal)).topics;
  return topics.filter(({ name, role }) => role === "results" && starts.some((start) => name.startsWith(start)));
}

export function GroupSettings({ group }: { group: Group & { queues: Queue[] } }) {
  const { data, error, reload } = useResource(group.group, (signal) => getGroupSettings(group.group, signal));
  const results = useResource(group.group, (signal) => getResultTopics(group.queues, signal), REFRESH_MS).data.value ?? [];
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (data.value === null) return <Waiting />;
  return (
    <SettingList
      settings={data.value.filter((setting) => setting.name.startsWith("consumer.") === (group.type !== "share"))}
      fallback="default"
      mayChange={group.operations.includes("alter_configs")}
      lossOf={(change) => groupLoss(group.queues, results, change)}
      save={(name, value) => changeGroupSetting(group.group, name, value)}
      onChange={reload}
    />
  );
}
