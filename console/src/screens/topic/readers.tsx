/** The queues of a topic and the consumer groups that read it, and how far each is behind in it. */

import { getGroups } from "../../api/broker";
import { getQueues } from "../../api/queues";
import type { Topic } from "../../api/types";
import { groupCommands } from "../../commands";
import { useResource } from "../../resource";
import { mayMissSome } from "../../session";
import { Commands } from "../../ui/copy";
import { Empty, Problem, Waiting } from "../../ui/page";
import { GroupTable } from "../groups";
import { QueueTable } from "../queue/queue-table";

const REFRESH_MS = 3000;

/** A group that has a queue is shown by its queue. */
async function getReaders(topic: string, signal: AbortSignal) {
  const groups = await getGroups(signal, topic);
  const queues = groups.some((row) => row.type === "share") ? await getQueues(signal, topic) : [];
  const working = new Set(queues.map((row) => row.group));
  return { queues, groups: groups.filter((row) => !working.has(row.group)) };
}

export function Readers({ topic }: { topic: Topic }) {
  const { data, error, reload } = useResource(topic.name, (signal) => getReaders(topic.name, signal), REFRESH_MS);
  if (error.value !== null) return <Problem error={error.value} onRetry={reload} />;
  if (data.value === null) return <Waiting />;
  const { queues, groups } = data.value;
  if (queues.length + groups.length === 0) {
    return (
      <Empty icon="groups" title={`No group ${mayMissSome() ? "that you may see " : ""}has read this topic`}>
        <p>Groups are listed here once they have committed an offset, taken a job, or have a member that reads it.</p>
        <Commands commands={groupCommands(topic.name, "readers")} />
      </Empty>
    );
  }
  return (
    <>
      {queues.length > 0 && <QueueTable queues={queues} />}
      {groups.length > 0 && (
        <div class={queues.length > 0 ? "part" : undefined}>
          <GroupTable groups={groups} ofTopic />
        </div>
      )}
    </>
  );
}
