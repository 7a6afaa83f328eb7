/** The settings of a topic: its own ones, and the broker's for the others. */

import { changeTopic } from "../../api/broker";
import type { Topic } from "../../api/types";
import { topicLoss } from "../../logic/losses";
import { Notice } from "../../ui/page";
import { SettingList } from "../../ui/setting-list";
import { forecastRetention } from "./retention-forecast";

export function TopicSettings({ topic, onChange }: { topic: Topic; onChange: () => void }) {
  if (topic.settings.length === 0) return <Notice>You do not have permission to view this topic's settings.</Notice>;
  return (
    <SettingList
      settings={topic.settings}
      fallback="broker default"
      mayChange={!topic.internal && topic.operations.includes("alter_configs")}
      lossOf={(change) => topicLoss(topic, change)}
      forecastOf={(change, signal) => forecastRetention(topic.name, change, signal)}
      save={(name, value) => changeTopic(topic.name, { settings: { [name]: value } })}
      onChange={onChange}
    />
  );
}
