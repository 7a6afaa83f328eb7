/** The queues of a topic and the consumer groups that read it, and how far each is behind in it. */

import type { Topic } from "../../api/types";
import { groupCommands } from "../../commands";
import { useResource } from "../../resource";
import { Commands } from "../../ui/copy";
import { Empty, Problem, Waiting } from "../../ui/page";
import { getGroupsAndQueues, GroupTables } from "../groups";

const REFRESH_MS = 3000;

export function Readers({ topic }: { topic: Topic }) {
  const { data, error, reload } = useResource(topic.name, (signal) => getGroupsAndQueues(signal, topic.name), REFRESH_MS);
  const found = data.value;
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (found === null) return <Waiting />;
  if (found.groups.length > 0) return <GroupTables {...found} ofTopic />;
  return (
    <Empty icon="groups" title="No group has read this topic">
      <p>Groups are listed here once they have committed an offset, taken a job, or have a member that reads it.</p>
      <Commands commands={groupCommands(topic.name, "readers")} />
    </Empty>
  );
}
