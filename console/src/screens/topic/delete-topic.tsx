/** The questions before a topic or its messages are deleted. Each names what goes, and whom it concerns. */

import { useState } from "preact/hooks";
import { deleteTopic, emptyTopic, getGroups, hiddenIn } from "../../api/broker";
import type { GroupRow, Topic } from "../../api/types";
import { bytes, listed } from "../../logic/format";
import { isBehind, lagText, messageCount } from "../../logic/lag";
import { storedCount } from "../../logic/losses";
import { useResource } from "../../resource";
import { go, link } from "../../router";
import { mayMissSome } from "../../session";
import { DeleteDialog } from "../../ui/delete-dialog";

interface DeleteProps {
  topic: Topic;
  onClose: () => void;
}

export function DeleteTopic({ topic, onClose }: DeleteProps) {
  const { readers, unknown } = useReaders(topic);
  return (
    <DeleteDialog
      what="topic"
      name={topic.name}
      amount={messagesOf(topic)}
      remove={deleteTopic}
      done={`Topic ${topic.name} deleted`}
      onDeleted={() => go(link("topics"))}
      onClose={onClose}
    >
      <p>
        With it go its settings and {messagesOf(topic)}
        {!!readers?.length && `, and the offsets that ${firstOf(readers.map((each) => each.group))} committed`}. This cannot
        be undone.
      </p>
      <OtherReaders readers={readers} isUnknown={unknown} />
    </DeleteDialog>
  );
}

export function EmptyTopic({ onClose, onEmptied, ...props }: DeleteProps & { onEmptied: () => void }) {
  const [topic] = useState(props.topic); // the page behind the dialog goes on counting
  const { readers, unknown } = useReaders(topic);
  const behind = readers?.filter(isBehind) ?? [];
  return (
    <DeleteDialog
      what="messages"
      name={topic.name}
      remove={() => emptyTopic(topic)}
      done={`Deleted ${messagesOf(topic)} of ${topic.name}`}
      onDeleted={onEmptied}
      onClose={onClose}
    >
      <p>This deletes {messagesOf(topic)}. This cannot be undone. The topic stays, with its settings and the messages that arrive after this count.</p>
      <OtherReaders readers={readers} isUnknown={unknown} />
      {behind.length > 0 && (
        <p class="notice notice-warn">
          Not all of them have been read: {firstOf(behind.map((each) => `${each.group} is ${lagText(each)} behind`))}.
        </p>
      )}
      {!!readers?.length && topic.partitions.some((each) => hiddenIn(each) > 0) && (
        <p class="notice notice-warn">An open transaction hides some of them, which {firstOf(readers.map((each) => each.group))} may not have read.</p>
      )}
    </DeleteDialog>
  );
}

/** The groups that read the topic; null until the broker has answered, and `unknown` if it could not. */
function useReaders(topic: Topic): { readers: GroupRow[] | null; unknown: boolean } {
  const { data, error } = useResource(topic.name, (signal) => getGroups(signal, topic.name));
  return { readers: data.value, unknown: error.value !== null };
}

/** Says the same whether or not a hidden group exists. */
function OtherReaders({ readers, isUnknown }: { readers: GroupRow[] | null; isUnknown: boolean }) {
  if (isUnknown) return <p class="notice notice-warn">The broker could not say which groups read this topic. Some may not have read everything.</p>;
  if (readers === null || !mayMissSome()) return null;
  const seen = readers.length === 0 ? "No group that you may see has read this topic." : "Only the groups that you may see were checked.";
  return <p class="quiet">{seen} Other groups may not have read everything.</p>;
}

function messagesOf(topic: Topic): string {
  const size = bytes(topic.size_bytes);
  return topic.record_count === null ? `${size} of messages` : `${messageCount(storedCount(topic))} (${size})`;
}

const LISTED_MAX = 4;

/** `a, b and 3 more`. */
function firstOf(items: readonly string[]): string {
  return listed(items.length > LISTED_MAX + 1 ? [...items.slice(0, LISTED_MAX), `${items.length - LISTED_MAX} more`] : items);
}
