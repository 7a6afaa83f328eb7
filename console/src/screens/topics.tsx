/** All topics: found by a part of their name, in any order. Those that exist only for jobs have a list of their own. */

import { useComputed, useSignal } from "@preact/signals";
import { useRef } from "preact/hooks";
import { getTopics } from "../api/broker";
import { produceCommands } from "../commands";
import { bytes, compact, count, plural } from "../logic/format";
import { sorted } from "../logic/sorting";
import { TopicRates, type RatedTopic } from "../logic/topic-rates";
import { useResource, useRested } from "../resource";
import { go, link } from "../router";
import { mayCreateTopics, none } from "../session";
import { Button, SearchBox } from "../ui/controls";
import { Commands } from "../ui/copy";
import { Figure } from "../ui/figure";
import { Grid, type Column, type Sorting } from "../ui/grid";
import { Badge, Empty, Page, Problem, Waiting } from "../ui/page";
import { CreateTopic } from "./create-topic";

/** A list of this length is asked for again every few seconds; a longer one on request. */
const LIVE_LENGTH = 1000;
const LIVE_MS = 2000;

const COLUMNS: Column<RatedTopic>[] = [
  { title: "Name", name: "name", sortable: true, cell: (topic) => <TopicName topic={topic} /> },
  { title: "Format", name: "format", sortable: true, cell: (topic) => <FormatBadge format={topic.format} /> },
  { title: "Partitions", name: "partitions", end: true, sortable: true, cell: (topic) => count(topic.partition_count) },
  { title: "Messages", name: "messages", end: true, sortable: true, cell: (topic) => <Figure value={topic.record_count} exact={topic.record_count_exact} show={compact} /> },
  { title: "Size", name: "size", end: true, sortable: true, cell: (topic) => bytes(topic.size_bytes) },
  { title: "Messages/s", name: "rate", end: true, sortable: true, cell: ({ record_rate }) => <Figure value={record_rate} show={compact} /> },
  { title: "Bytes/s", name: "flow", end: true, sortable: true, cell: ({ byte_rate }) => <Figure value={byte_rate} show={bytes} /> },
];

const SORT_KEYS: Record<string, (topic: RatedTopic) => string | number> = {
  name: (topic) => topic.name,
  format: (topic) => topic.format,
  partitions: (topic) => topic.partition_count,
  messages: (topic) => topic.record_count ?? -1,
  size: (topic) => topic.size_bytes,
  rate: (topic) => topic.record_rate ?? -1,
  flow: (topic) => topic.byte_rate ?? -1,
};

const ROLES: Record<NonNullable<RatedTopic["role"]>, string> = { jobs: "jobs", failed_jobs: "failed jobs", results: "results", bookkeeping: "bookkeeping" };

/** The user's topics, and below them the job queue's, which are listed on request or when a search finds some. */
export function Topics() {
  const search = useSignal("");
  const asked = useRested(search.value);
  const internal = useSignal(false);
  const creating = useSignal(false);
  const sorting = useSignal<Sorting>({ column: "name", descending: false });
  const long = useSignal(false);
  const rates = useRef(new TopicRates());
  const load = async (signal: AbortSignal) => {
    const { topics, total } = await getTopics(asked, internal.value, signal);
    return { topics: rates.current.rated(topics, Date.now()), total };
  };
  const list = useResource(`${asked} ${internal.value}`, load, long.value ? undefined : LIVE_MS);
  const rows = useComputed(() =>
    sorted(list.data.value?.topics ?? [], SORT_KEYS[sorting.value.column]!, sorting.value.descending),
  );
  const total = list.data.value?.total;
  long.value = (total ?? 0) > LIVE_LENGTH;

  const own = useComputed(() => rows.value.filter(({ role }) => !role)).value;
  const ofJobs = useComputed(() => rows.value.filter(({ role }) => role)).value;
  const wantsJobs = useSignal(false);
  const showsJobs = wantsJobs.value || asked !== "";
  const ownTotal = (total ?? 0) - ofJobs.length;
  const isEmpty = total !== undefined && (asked ? total : ownTotal) === 0;
  const grid = (label: string, topics: RatedTopic[]) => (
    <Grid
      name="topics"
      label={label}
      columns={COLUMNS}
      rows={topics}
      keyOf={(topic) => topic.name}
      onOpen={(topic) => go(link("topics", topic.name))}
      sorting={sorting.value}
      onSort={(value) => (sorting.value = value)}
      narrowRowHeight={62}
    />
  );

  return (
    <Page
      title="Topics"
      facts={total !== undefined && <span>{asked ? `${count(total)} found` : ownTotal > 0 && plural(ownTotal, "topic")}</span>}
      actions={
        mayCreateTopics() && (
          <Button look="primary" icon="plus" onClick={() => (creating.value = true)}>
            Create topic
          </Button>
        )
      }
    >
      <div class="toolbar">
        <SearchBox label="Search topics" value={search.value} onInput={(value) => (search.value = value)} />
        <label class="check">
          <input
            type="checkbox"
            checked={internal.value}
            onChange={(event) => (internal.value = event.currentTarget.checked)}
          />
          Internal ones
        </label>
        {long.value && <Button icon="refresh" label="Refresh" onClick={list.reload} />}
      </div>
      {list.error.value !== null && <Problem error={list.error.value} onRetry={list.reload} />}
      {list.data.value === null && list.error.value === null && <Waiting />}
      {total !== undefined && rows.value.length < total && (
        <p class="quiet">
          The first {count(rows.value.length)} of {plural(total, "topic")}: search for the others.
        </p>
      )}
      {own.length > 0 && grid("Topics", own)}
      {isEmpty && <NoTopics search={asked} what={total ? "topics of your own" : "topics"} onCreate={() => (creating.value = true)} />}
      {ofJobs.length > 0 && (
        <section class="job-topics">
          <header>
            <div>
              <h2>{plural(ofJobs.length, "topic")} of the job queue</h2>
              <p class="quiet">LogMQ keeps jobs and their results in these topics.</p>
            </div>
            {!asked && <Button onClick={() => (wantsJobs.value = !showsJobs)}>{showsJobs ? "Hide" : "Show"}</Button>}
          </header>
          {showsJobs && grid("The job queue's own", ofJobs)}
        </section>
      )}
      {creating.value && <CreateTopic onClose={() => (creating.value = false)} />}
    </Page>
  );
}

/** Says that a search has found nothing, or else that there are no `what` and how to create a topic. */
function NoTopics({ search, what, onCreate }: { search: string; what: string; onCreate: () => void }) {
  if (search) {
    return (
      <Empty icon="search" title="No matching topics.">
        <p class="mono">{search}</p>
      </Empty>
    );
  }
  return (
    <Empty icon="topics" title={none(what)}>
      {mayCreateTopics() && (
        <>
          <p>A topic is created automatically by its first message:</p>
          <Commands commands={produceCommands("hello")} />
          <p>or</p>
          <Button look="primary" icon="plus" onClick={onCreate}>
            Create topic
          </Button>
        </>
      )}
    </Empty>
  );
}

/** The name of a topic as a link, with badges for what is special about the topic. */
function TopicName({ topic }: { topic: RatedTopic }) {
  return (
    <>
      <a class="name" href={link("topics", topic.name)} tabIndex={-1}>
        {topic.name}
      </a>
      {topic.role && <Badge>{ROLES[topic.role]}</Badge>}
      {topic.internal && <Badge>internal</Badge>}
      {topic.compacted && <CompactedBadge />}
    </>
  );
}

export function CompactedBadge() {
  return <Badge title="Compaction removes a message once there is a newer one with the same key">compacted</Badge>;
}

export function FormatBadge({ format }: { format: string }) {
  const meaning =
    format === "plain"
      ? "Plain format: values only, offsets are positions in the file"
      : "Batch format: keys, headers and times, offsets count messages";
  return (
    <span class={`format format-${format}`} title={meaning}>
      {format}
    </span>
  );
}
