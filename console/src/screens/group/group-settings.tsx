/** The settings that apply to a group of its type. */

import { changeGroupSetting, getGroupSettings } from "../../api/queues";
import type { Group } from "../../api/types";
import { useResource } from "../../resource";
import { Problem, Waiting } from "../../ui/page";
import { SettingList } from "../../ui/setting-list";

export function GroupSettings({ group }: { group: Group }) {
  const { data, error, reload } = useResource(group.group, (signal) => getGroupSettings(group.group, signal));
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (data.value === null) return <Waiting />;
  return (
    <SettingList
      settings={data.value.filter((setting) => setting.name.startsWith("consumer.") === (group.type !== "share"))}
      fallback="default"
      mayChange={group.operations.includes("alter_configs")}
      save={(name, value) => changeGroupSetting(group.group, name, value)}
      onChange={reload}
    />
  );
}
