/** What needs attention, and what the broker does right now and did in the last minutes. */

import { useSignal } from "@preact/signals";
import { brokerNow } from "../api/clock";
import type { Broker, Histogram, Statistics } from "../api/types";
import { consumeCommands, produceCommands } from "../commands";
import { broker, hidden, history } from "../link";
import { bytes, compact, count, duration, latency, plural, timestamp } from "../logic/format";
import { CHART_SPAN_MIN_MS, ends, fillsChart, rates, recentRate, series } from "../logic/history";
import { difference, quantile } from "../logic/quantiles";
import { link } from "../router";
import { Chart, type Line } from "../ui/chart";
import { Button } from "../ui/controls";
import { Commands, type Client } from "../ui/copy";
import { Badge, Facts, Notice, Page, Waiting, type Tone } from "../ui/page";
import { Panel } from "../ui/panel";
import { Attention } from "./attention";
import { BackupFact, BackupProblem } from "./backup";

/** Headline rates are taken over this time, so that they can be read. */
const RATE_SPAN_MS = 5_000;
/** Syncs are rarer than messages: quantiles want more of them. */
const LATENCY_SPAN_MS = 60_000;

export function Overview() {
  const facts = broker.value;
  const looks = history.value;
  if (hidden.value !== null) {
    return (
      <Page title="Overview">
        <Attention />
        <Notice tone="warn">{hidden.value}</Notice>
      </Page>
    );
  }
  if (!facts || looks.length === 0) {
    return (
      <Page title="Overview">
        <Waiting />
      </Page>
    );
  }
  return (
    <Page title="Overview" facts={<BrokerFacts facts={facts} />}>
      {otherProblems(facts).map((problem) => (
        <Notice key={problem} tone="bad">
          This broker has a problem: {problem}
        </Notice>
      ))}
      {facts.backup && <BackupProblem backup={facts.backup} />}
      {facts.topic_count === 0 ? <FirstMessage /> : <Attention />}
      <Traffic looks={looks} facts={facts} />
      <div class="panels panels-three">
        <ConnectionsPanel facts={facts} />
        {facts.cluster ? <LogsPanel facts={facts} /> : <DiskPanel facts={facts} />}
        <BrokerPanel facts={facts} />
      </div>
    </Page>
  );
}

/** The problems without the backup's error, which has a notice of its own that says more. */
function otherProblems({ problems, backup }: Broker): string[] {
  const error = backup?.error;
  return error ? problems.filter((problem) => !problem.endsWith(error)) : problems;
}

function BrokerFacts({ facts }: { facts: Broker }) {
  return (
    <>
      <Badge tone={facts.ready ? "good" : "warn"}>{facts.ready ? "Ready" : facts.status}</Badge>
      <span>version {facts.version}</span>
      <span>up {duration(brokerNow() - facts.started_ms)}</span>
      {facts.cluster ? <a href={link("cluster")}>leads {plural(facts.cluster.lanes_led, "lane")}</a> : <SyncFact sync={facts.sync} />}
      {facts.backup && <BackupFact backup={facts.backup} />}
    </>
  );
}

function SyncFact({ sync }: { sync: string }) {
  if (sync === "always") return <span title="Every acknowledged message survives a power cut.">sync always</span>;
  const loss = sync === "never" ? "whatever the system has not written yet" : `the last ${sync}`;
  return (
    <Badge tone="warn" title={`Messages are acknowledged before they are on the disk: a power failure may lose ${loss}.`}>
      sync {sync}
    </Badge>
  );
}

function FirstMessage() {
  return (
    <section class="panel first">
      <div>
        <h2>Send the first message</h2>
        <p>
          A topic is created automatically by its first message. To choose its settings, create it
          under <a href={link("topics")}>Topics</a>.
        </p>
      </div>
      <Commands commands={helloCommands()} />
    </section>
  );
}

function helloCommands(): Record<Client, string[]> {
  const produce = produceCommands("hello");
  const consume = consumeCommands("hello");
  return { nc: [produce.nc, consume.nc], curl: [produce.curl, consume.curl], kcat: [produce.kcat, consume.kcat] };
}

/** The broker's rates. The broker keeps no history of them, so they are only figures until the page has collected some. */
function Traffic({ looks, facts }: { looks: readonly Statistics[]; facts: Broker }) {
  const isWanted = useSignal(false);
  const props = { looks, withChart: isWanted.value || fillsChart(looks) };
  return (
    <>
      <div class={props.withChart ? "panels" : "panels panels-figures"}>
        <Appends {...props} />
        <Reads {...props} />
        <Syncs {...props} facts={facts} />
        <Requests {...props} />
      </div>
      {!props.withChart && (
        <p class="charts-note quiet">
          Charts appear once this page has measured for {duration(CHART_SPAN_MIN_MS)}.
          <Button look="quiet" onClick={() => (isWanted.value = true)}>
            Show charts now
          </Button>
        </p>
      )}
    </>
  );
}

interface LooksProps {
  looks: readonly Statistics[];
  withChart: boolean;
}

/** A chart with a point for each look; nothing without `withChart`. */
function LinesChart({ looks, withChart, ...chart }: LooksProps & Omit<Parameters<typeof Chart>[0], "times">) {
  return withChart ? <Chart {...chart} times={looks.map((look) => look.time_ms)} /> : null;
}

/** The messages and bytes that are appended per second. */
function Appends({ looks, withChart }: LooksProps) {
  const records = (look: Statistics) => look.appended_records;
  const size = recentRate(looks, (look) => look.appended_bytes, RATE_SPAN_MS);
  const lines: Line[] = [{ name: "messages/s", tone: "one", points: rates(looks, records) }];
  return (
    <Panel
      title="Appended"
      value={compact(recentRate(looks, records, RATE_SPAN_MS) ?? 0)}
      unit="messages/s"
      aside={`${bytes(size ?? 0)}/s`}
    >
      <LinesChart looks={looks} withChart={withChart} title="Messages appended per second" lines={lines} format={compact} least={10} />
    </Panel>
  );
}

/** The bytes that are read per second. */
function Reads({ looks, withChart }: LooksProps) {
  const size = (look: Statistics) => look.read_bytes;
  const reads = recentRate(looks, (look) => look.reads, RATE_SPAN_MS);
  const lines: Line[] = [{ name: "bytes/s", tone: "two", points: rates(looks, size) }];
  const [value, unit] = bytes(recentRate(looks, size, RATE_SPAN_MS) ?? 0).split(" ");
  return (
    <Panel title="Read" value={value!} unit={`${unit}/s`} aside={`${compact(reads ?? 0)} reads/s`}>
      <LinesChart looks={looks} withChart={withChart} title="Bytes read per second" lines={lines} format={bytes} least={1024} unit="binary" />
    </Panel>
  );
}

/** The page knows only what has happened since it was opened, which may be less than a minute ago. */
function watchedPeriod(looks: readonly Statistics[]): string | null {
  const pair = ends(looks, LATENCY_SPAN_MS);
  if (!pair) return null;
  const watched_ms = pair[0].time_ms - pair[1].time_ms;
  return watched_ms > LATENCY_SPAN_MS * 0.95 ? "the last minute" : `the last ${duration(watched_ms)}`;
}

/** What an acknowledgement waits for: a sync of the disk, or in a cluster an object and a transaction. */
function Syncs({ looks, withChart, facts: { sync, cluster } }: LooksProps & { facts: Broker }) {
  const histogram = (look: Statistics) => (cluster ? look.commit_seconds : look.sync_seconds);
  const pair = ends(looks, LATENCY_SPAN_MS);
  const recent = pair && difference(histogram(pair[0]), histogram(pair[1]));
  const p99 = recent && quantile(recent, 0.99);
  const p50 = recent && quantile(recent, 0.5);
  const syncs = recentRate(looks, (look) => histogram(look).count, RATE_SPAN_MS) ?? 0;
  const [value, unit] = p99 === null ? ["–", ""] : latency(p99).split(" ");
  const figure = p99 === null ? `nothing ${cluster ? "committed" : "synced"}` : `${unit} p99`;
  const caption = withChart ? `${figure} in ${watchedPeriod(looks)}` : figure;
  const lines: Line[] = [
    { name: "p50", tone: "one", points: quantiles(looks, histogram, 0.5) },
    { name: "p99", tone: "three", points: quantiles(looks, histogram, 0.99) },
  ];
  return (
    <Panel
      title={cluster ? "Commit (object and transaction)" : "Disk sync (fdatasync)"}
      value={value!}
      unit={pair ? caption : "measuring…"}
      aside={
        <>
          {p50 !== null && `p50 ${latency(p50)} · `}
          {`${compact(syncs)} ${cluster ? "commits" : "syncs"}/s`}
          {sync === "never" && !cluster && " · sync never"}
        </>
      }
    >
      <LinesChart looks={looks} withChart={withChart} title={`Time that a ${cluster ? "commit" : "sync"} took`} lines={lines} format={latency} least={0.001} scale="logarithmic" />
    </Panel>
  );
}

function quantiles(
  looks: readonly Statistics[],
  histogram: (look: Statistics) => Histogram,
  q: number,
): (number | null)[] {
  return series(looks, (after, before) => quantile(difference(histogram(after), histogram(before)), q));
}

/** The requests per second of each protocol, and the errors among them. */
function Requests({ looks, withChart }: LooksProps) {
  const errors = recentRate(looks, (look) => look.errors, LATENCY_SPAN_MS) ?? 0;
  const period = watchedPeriod(looks);
  const all = (look: Statistics) => look.requests.text + look.requests.kafka + look.requests.http;
  const lines: Line[] = [
    { name: "text", tone: "one", points: rates(looks, (look) => look.requests.text) },
    { name: "Kafka", tone: "two", points: rates(looks, (look) => look.requests.kafka) },
    { name: "HTTP", tone: "three", points: rates(looks, (look) => look.requests.http) },
  ];
  return (
    <Panel
      title="Requests"
      value={compact(recentRate(looks, all, RATE_SPAN_MS) ?? 0)}
      unit="requests/s"
      aside={errors > 0 ? <Badge tone="warn">{compact(errors)} errors/s</Badge> : period && `no errors in ${period}`}
    >
      <LinesChart looks={looks} withChart={withChart} title="Requests per second" lines={lines} format={compact} least={10} />
    </Panel>
  );
}

function ConnectionsPanel({ facts: { connections } }: { facts: Broker }) {
  const kinds: [string, number, string][] = [
    ["text", connections.text, "one"],
    ["Kafka", connections.kafka, "two"],
    ["HTTP", connections.http, "three"],
    ["protocol unknown", connections.undecided, "none"],
  ];
  const most = Math.max(1, ...kinds.map(([, open]) => open));
  return (
    <Panel title="Connections" value={count(connections.total)} unit={`of ${count(connections.max)}`}>
      <ul class="bars">
        {kinds.map(([kind, open, tone]) => (
          <li key={kind} class={`tone-${tone}`}>
            <span>{kind}</span>
            <Meter share={open / most} />
            <b>{count(open)}</b>
          </li>
        ))}
      </ul>
    </Panel>
  );
}

/** How full something is, beside a number that says it exactly. */
function Meter({ share }: { share: number }) {
  return (
    <span class="meter" aria-hidden="true">
      <i style={{ width: `${Math.min(1, share) * 100}%` }} />
    </span>
  );
}

/** In a cluster the records lie in the object store, which has no end that anybody knows. */
function LogsPanel({ facts: { disk } }: { facts: Broker }) {
  const [value, unit] = bytes(disk.log_size_bytes).split(" ");
  return (
    <Panel title="Object store" value={value!} unit={`${unit} of logs`}>
      <a href={link("cluster")}>Objects, lanes and latencies</a>
    </Panel>
  );
}

/** Less room than this share of the disk is worth a colour. */
const LITTLE_ROOM = 0.1;

function DiskPanel({ facts: { disk } }: { facts: Broker }) {
  const others = Math.max(0, disk.total_bytes - disk.free_bytes - disk.log_size_bytes);
  const share = (part: number) => `${(part / Math.max(1, disk.total_bytes)) * 100}%`;
  const tone: Tone = disk.free_bytes < LITTLE_ROOM * disk.total_bytes ? "warn" : "plain";
  const [value, unit] = bytes(disk.log_size_bytes).split(" ");
  return (
    <Panel title="Disk" value={value!} unit={`${unit} of logs`}>
      <div class={`disk disk-${tone}`} role="img" aria-label={`${bytes(disk.free_bytes)} of ${bytes(disk.total_bytes)} free`}>
        <i class="disk-logs" style={{ width: share(disk.log_size_bytes) }} />
        <i class="disk-others" style={{ width: share(others) }} />
      </div>
      <ul class="bars bars-plain">
        <li class="tone-one">
          <i aria-hidden="true" />
          <span>logs</span>
          <b>{bytes(disk.log_size_bytes)}</b>
        </li>
        <li class="tone-none">
          <i aria-hidden="true" />
          <span>other files</span>
          <b>{bytes(others)}</b>
        </li>
        <li class="tone-free">
          <i aria-hidden="true" />
          <span>free</span>
          <b>{tone === "warn" ? <Badge tone="warn">{bytes(disk.free_bytes)}</Badge> : bytes(disk.free_bytes)}</b>
        </li>
      </ul>
    </Panel>
  );
}

function BrokerPanel({ facts }: { facts: Broker }) {
  return (
    <Panel title="Broker">
      <Facts
        facts={[
          ["Holds", <TopicsLink facts={facts} />],
          ["Address", facts.address],
          ...(facts.cluster ? [] : [["Data", <span class="mono">{facts.data_dir}</span>] satisfies [string, unknown]]),
          ["Started", timestamp(facts.started_ms).slice(0, 19)],
          ["Cluster", <span class="mono">{facts.cluster_id}</span>],
        ]}
      />
    </Panel>
  );
}

function TopicsLink({ facts }: { facts: Broker }) {
  return (
    <a href={link("topics")}>
      {plural(facts.topic_count, "topic")}, {plural(facts.partition_count, "partition")}
    </a>
  );
}
