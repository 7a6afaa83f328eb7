/** The messages of a topic: from either end, from a place in it, as they come, or those that hold a text. */

import { useSignal, type Signal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useMemo } from "preact/hooks";
import { historyPath, recordsPath } from "../../api/broker";
import { brokerNow } from "../../api/clock";
import type { StreamRecord, Topic } from "../../api/types";
import { curlCommand } from "../../commands";
import { meets, parseCondition, parseExactly, textWithin } from "../../logic/condition";
import { decodedOf } from "../../logic/decoded";
import { count } from "../../logic/format";
import { startOf } from "../../logic/time";
import { remember } from "../../router";
import { Button } from "../../ui/controls";
import { Dialog } from "../../ui/dialog";
import { wide } from "../../ui/screen";
import { FeedStatus } from "./feed-status";
import { failedFeed, type Feed, type Scope } from "./feeds/feed";
import { historyFeed, pagesFeed } from "./feeds/pages";
import { searchFeed } from "./feeds/search";
import { tailFeed } from "./feeds/tail";
import { Message } from "./message";
import { MessageList, messageKey, soughtIn } from "./message-list";
import type { Draft } from "./produce";
import { HistoryToolbar, Toolbar } from "./toolbar";
import { partitionOf, queryOf, viewOf, type View } from "./view";

interface MessagesProps {
  topic: Topic;
  query: URLSearchParams;
  /** Grows when this page has produced messages. */
  produced: number;
  onDraft: (draft: Draft) => void;
}

export function Messages({ topic, query, produced, onDraft }: MessagesProps) {
  const view = useSignal(viewOf(query));
  const refreshes = useSignal(0);
  const feed = useFeed(topic, view.value, refreshes.value);
  useNewMessages(topic, view.value, feed, produced, () => (refreshes.value += 1));
  const open = useSignal<StreamRecord | null>(null);
  const showHistory = (key: string) => (view.value = { ...view.value, key });

  useEffect(() => {
    remember(queryOf(view.value));
    open.value = null;
  }, [view.value]);

  return (
    <>
      {view.value.key ? (
        <HistoryToolbar name={view.value.key} onLeave={() => showHistory("")} onRefresh={() => (refreshes.value += 1)} />
      ) : (
        <Toolbar
          topic={topic}
          view={view.value}
          onView={(value) => (view.value = value)}
          onRefresh={() => (refreshes.value += 1)}
        />
      )}
      <FeedStatus topic={topic.name} feed={feed} view={view.value} curl={curlOf(topic, view.value)} onRefresh={() => (refreshes.value += 1)} />
      <div class={`messages${open.value && wide.value ? " messages-open" : ""}`}>
        <MessageList topic={topic} feed={feed} view={view.value} open={open} />
        <Opened open={open} topic={topic} search={soughtIn(view.value)} onDraft={onDraft} onHistory={showHistory} />
      </div>
    </>
  );
}

interface OpenedProps {
  open: Signal<StreamRecord | null>;
  topic: Topic;
  search: string;
  onDraft: (draft: Draft) => void;
  onHistory: (key: string) => void;
}

/** The chosen message: beside the list where there is room, else over it. */
function Opened({ open, topic, search, onDraft, onHistory }: OpenedProps) {
  const record = open.value;
  useEffect(() => {
    const onKeyDown = (event: KeyboardEvent) => {
      if (event.key === "Escape" && !event.defaultPrevented && !document.querySelector("dialog[open]")) open.value = null;
    };
    addEventListener("keydown", onKeyDown);
    return () => removeEventListener("keydown", onKeyDown);
  }, []);
  if (!record) return null;
  const close = () => (open.value = null);
  const title = topic.partitions.length > 1 ? `Partition ${record.partition}, offset ${count(record.offset)}` : `Offset ${count(record.offset)}`;
  const message = (
    <Message
      key={messageKey(record)}
      topic={topic}
      record={record}
      search={search}
      onDraft={onDraft}
      onHistory={onHistory}
      onOpen={(other) => (open.value = other)}
    />
  );
  if (!wide.value) {
    return (
      <Dialog title={title} look="sheet" onClose={close}>
        {message}
      </Dialog>
    );
  }
  return (
    <Beside title={title} onClose={close}>
      {message}
    </Beside>
  );
}

interface BesideProps {
  title: string;
  children: ComponentChildren;
  onClose: () => void;
}

function Beside({ title, children, onClose }: BesideProps) {
  return (
    <section class="beside" aria-label={title}>
      <header class="beside-head">
        <h2>{title}</h2>
        <Button icon="close" label="Close" look="quiet" onClick={onClose} />
      </header>
      {children}
    </section>
  );
}

/** The feed that a view asks for; the one before it is stopped. */
function useFeed(topic: Topic, view: View, refreshes: number): Feed {
  const feed = useMemo(() => feedOf(topic, view), [topic.name, view, refreshes]);
  useEffect(() => () => feed.stop(), [feed]);
  return feed;
}

/** Loads a page again if it is empty although the topic has grown, or if it has the newest messages and the user has produced more. */
function useNewMessages(topic: Topic, view: View, feed: Feed, produced: number, refresh: () => void): void {
  const end = topic.partitions.reduce((sum, each) => sum + each.last_stable_offset, 0);
  const before = useMemo(() => ({ end, produced }), [feed]);
  const isPage = feed.status.value.kind === "page";
  const missesSome = isPage && feed.records.value.length === 0 && end !== before.end;
  const missesOwn = isPage && view.from === "latest" && produced !== before.produced;
  useEffect(() => void ((missesSome || missesOwn) && refresh()), [missesSome, missesOwn, feed]);
}

/** The value of a record as JSON, with all digits of its numbers. */
function exactValueOf(record: StreamRecord, json: string): unknown {
  if (decodedOf(record, "value")) return (parseExactly(json) as StreamRecord).decoded?.value;
  return typeof record.value === "string" ? parseExactly(record.value) : undefined;
}

function feedOf(topic: Topic, view: View): Feed {
  if (view.key) return historyFeed(topic.name, view.key);
  const partition = partitionOf(view, topic);
  const scope: Scope = { topic: topic.name, partition: partition === "" ? null : Number(partition) };
  const from = view.from === "live" ? "latest" : startOf(view.from, topic, brokerNow());
  const condition = parseCondition(view.where);
  if (condition?.problem) return failedFeed(condition.problem);
  if (condition) {
    const accepts = (record: StreamRecord, json: string) => meets(exactValueOf(record, json), condition);
    return searchFeed(scope, { text: textWithin(condition), parts: ["value"], from, accepts });
  }
  if (view.search) return searchFeed(scope, { text: view.search, parts: view.parts, from });
  return view.from === "live" ? tailFeed(scope) : pagesFeed(scope, from);
}

/** The request that returns the same messages; null where there is none. */
function curlOf(topic: Topic, view: View): string | null {
  if (view.key) return curlCommand(historyPath(topic.name, view.key));
  if (view.where) return null;
  const partition = Number(view.partition || topic.partitions[0]?.partition || 0);
  if (view.search) {
    const query = new URLSearchParams({ query: view.search, in: view.parts.join(",") });
    return curlCommand(`/topics/${topic.name}/search?${query}`);
  }
  if (view.from === "live") return curlCommand(`/topics/${topic.name}/stream?offset=latest`);
  const offset = view.from === "latest" ? "-100" : startOf(view.from, topic, brokerNow());
  return curlCommand(recordsPath(topic.name, { partition, offset, count: 100 }));
}
