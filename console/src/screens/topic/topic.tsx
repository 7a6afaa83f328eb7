/** One topic: its messages, its partitions, who reads it, its settings. */

import { useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import { getTopic } from "../../api/broker";
import { isMissing, Refusal } from "../../api/client";
import type { Topic } from "../../api/types";
import { bytes, compact, plural } from "../../logic/format";
import { messageCount } from "../../logic/lag";
import { useResource } from "../../resource";
import { link } from "../../router";
import { mayCreateTopics } from "../../session";
import { Button } from "../../ui/controls";
import { Menu, type MenuItem } from "../../ui/menu";
import { Badge, Empty, Page, Problem, Tabs, Waiting } from "../../ui/page";
import { CreateTopic } from "../create-topic";
import { OpenTransactions } from "../open-transactions";
import { TopicSchemas } from "../registry/topic-schemas";
import { CompactedBadge, FormatBadge } from "../topics";
import { ConvertTopic } from "./convert-topic";
import { CopyTopic } from "./copy-topic";
import { DeleteTopic, EmptyTopic } from "./delete-topic";
import { Messages } from "./messages";
import { Readers } from "./readers";
import { Partitions } from "./partitions";
import { Produce, type Draft } from "./produce";
import { Schedules } from "../schedules";
import { TopicSettings } from "./topic-settings";

const REFRESH_MS = 3000;

interface TopicProps {
  name: string;
  tab: string;
  query: URLSearchParams;
}

export function TopicScreen({ name, tab, query }: TopicProps) {
  const { data, error, reload } = useResource(name, (signal) => getTopic(name, signal), REFRESH_MS);
  const visit = useVisit(query);
  const draft = useSignal<Draft | null>(null);
  const asking = useSignal<Asking | null>(null);
  const emptied = useSignal(0);
  const produced = useSignal(0);
  const topic = data.value;
  const missing = isMissing(error.value);
  const close = () => (asking.value = null);
  return (
    <Page
      title={name}
      above={{ title: "Topics", href: link("topics") }}
      facts={topic && <TopicFacts topic={topic} />}
      actions={
        topic &&
        !missing &&
        !topic.internal && (
          <>
            <TopicMenu topic={topic} onChoose={(chosen) => (asking.value = chosen)} />
            {topic.operations.includes("write") && (
              <Button look="primary" icon="send" onClick={() => (draft.value = {})}>
                Produce
              </Button>
            )}
          </>
        )
      }
    >
      {missing && <NoTopic name={name} />}
      {error.value !== null && !missing && (!topic || error.value instanceof Refusal) && <Problem error={error.value} onRetry={reload} />}
      {!topic && error.value === null && <Waiting />}
      {topic && !missing && (
        <>
          <OpenTransactions transactions={topic.open_transactions} />
          <Tabs
            label="Parts of the topic"
            tabs={[
              { href: link("topics", name), title: "Messages", current: tab === "messages" },
              {
                href: link("topics", name, "partitions"),
                title: "Partitions",
                count: topic.partitions.length,
                current: tab === "partitions",
              },
              { href: link("topics", name, "groups"), title: "Groups", current: tab === "groups" },
              { href: link("topics", name, "schedules"), title: "Schedules", current: tab === "schedules" },
              { href: link("topics", name, "schemas"), title: "Schemas", current: tab === "schemas" },
              { href: link("topics", name, "settings"), title: "Settings", current: tab === "settings" },
            ]}
          />
          {tab === "messages" && <Messages key={`${visit} ${emptied.value}`} topic={topic} query={query} produced={produced.value} onDraft={(value) => (draft.value = value)} />}
          {tab === "partitions" && <Partitions topic={topic} onChange={reload} />}
          {tab === "groups" && <Readers topic={topic} />}
          {tab === "schedules" && <Schedules topic={name} />}
          {tab === "schemas" && <TopicSchemas topic={name} />}
          {tab === "settings" && <TopicSettings topic={topic} onChange={reload} />}
        </>
      )}
      {draft.value && topic && (
        <Produce topic={topic} draft={draft.value} onStored={() => ((produced.value += 1), reload())} onClose={() => (draft.value = null)} />
      )}
      {topic && asking.value === "copy" && <CopyTopic topic={topic} onClose={close} />}
      {topic && asking.value === "convert" && <ConvertTopic topic={topic} onClose={close} onConverted={reload} />}
      {topic && asking.value === "delete" && <DeleteTopic topic={topic} onClose={close} />}
      {topic && asking.value === "empty" && (
        <EmptyTopic topic={topic} onClose={close} onEmptied={() => ((emptied.value += 1), reload())} />
      )}
    </Page>
  );
}

type Asking = "copy" | "convert" | "empty" | "delete";

/** What this user may do with the topic beside producing. */
function TopicMenu({ topic, onChoose }: { topic: Topic; onChoose: (chosen: Asking) => void }) {
  const item = (title: string, asking: Asking): MenuItem => ({ title, onChoose: () => onChoose(asking) });
  const items = [
    ...(topic.operations.includes("read") ? [item("Copy…", "copy")] : []),
    ...(topic.format === "plain" && topic.operations.includes("alter") ? [item("Convert to batch…", "convert")] : []),
    ...(topic.operations.includes("delete") ? [item("Delete messages…", "empty"), item("Delete topic…", "delete")] : []),
  ];
  return items.length > 0 ? <Menu label="More actions" items={items} /> : null;
}

/** Counts navigations to this topic: a link within it opens what it names, whatever was shown before. */
function useVisit(query: URLSearchParams): number {
  const visit = useRef({ query, number: 0 });
  if (visit.current.query !== query) visit.current = { query, number: visit.current.number + 1 };
  return visit.current.number;
}

function TopicFacts({ topic }: { topic: Topic }) {
  return (
    <>
      <FormatBadge format={topic.format} />
      {topic.internal && <Badge>internal</Badge>}
      {topic.compacted && <CompactedBadge />}
      {topic.record_count !== null && <span>{messageCount(topic, compact)}</span>}
      <span>{bytes(topic.size_bytes)}</span>
      <span>{plural(topic.partitions.length, "partition")}</span>
    </>
  );
}

function NoTopic({ name }: { name: string }) {
  const creating = useSignal(false);
  return (
    <Empty icon="topics" title="There is no such topic.">
      <p>
        <span class="mono">{name}</span> may have been deleted, or nobody has sent it a message yet.
      </p>
      {mayCreateTopics() && (
        <Button icon="plus" onClick={() => (creating.value = true)}>
          Create topic
        </Button>
      )}
      {creating.value && <CreateTopic name={name} onClose={() => (creating.value = false)} />}
    </Empty>
  );
}
