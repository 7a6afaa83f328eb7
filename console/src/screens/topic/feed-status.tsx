/** The line above the messages: how many there are, how far a search has come, what a tail leaves out. */

import type { ComponentChildren } from "preact";
import { fileOf, type FileKind } from "../../logic/export";
import { compact, count, plural } from "../../logic/format";
import { TAIL_LENGTH } from "../../logic/tail";
import { Button } from "../../ui/controls";
import { CopyButton } from "../../ui/copy";
import { Menu } from "../../ui/menu";
import { Problem } from "../../ui/page";
import { save } from "../../ui/save";
import type { Feed, Status } from "./feeds/feed";
import { PAGES_LENGTH_MAX } from "./feeds/pages";
import { MATCHES_MAX } from "./feeds/search";
import type { View } from "./view";

interface StatusProps {
  topic: string;
  feed: Feed;
  view: View;
  curl: string | null;
  onRefresh: () => void;
}

export function FeedStatus({ topic, feed, view, curl, onRefresh }: StatusProps) {
  const status = feed.status.value;
  if (status.kind === "failed") return <Problem error={status.error} onRetry={onRefresh} />;
  return (
    <div class="feed-status">
      <div class="feed-words" role="status">
        <Words status={status} found={feed.records.value.length} view={view} />
      </div>
      {status.kind === "live" && (
        <Button icon={status.state === "paused" ? "play" : "pause"} onClick={() => feed.pause?.()}>
          {status.state === "paused" ? "Go on" : "Pause"}
        </Button>
      )}
      {status.kind === "searching" && (
        <Button icon="close" onClick={() => feed.cancel?.()}>
          Cancel
        </Button>
      )}
      {curl && <CopyButton text={() => curl} what="curl command" title="curl" />}
      {feed.records.value.length > 0 && <Export topic={topic} feed={feed} />}
    </div>
  );
}

const KINDS: readonly (readonly [FileKind, string, string])[] = [
  ["jsonl", "JSON lines", "application/x-ndjson"],
  ["csv", "CSV", "text/csv"],
];

function Export({ topic, feed }: { topic: string; feed: Feed }) {
  const { length } = feed.records.value;
  const items = KINDS.map(([kind, name, type]) => ({
    title: `${plural(length, "message")} as ${name}`,
    onChoose: () => save(`${topic}.${kind}`, fileOf(feed.records.peek(), kind), type),
  }));
  return <Menu label="Save what is shown" icon="download" look="quiet" items={items} />;
}

function Words({ status, found, view }: { status: Status; found: number; view: View }): ComponentChildren {
  switch (status.kind) {
    case "loading":
      return <span class="waiting">Loading…</span>;
    case "page":
      return pageWords(status.atEnd, status.full, found, view);
    case "live":
      return <LiveWords {...status} found={found} />;
    case "searching":
      return <SearchWords progress={status.progress} found={found} />;
    case "searched":
      return searchedWords(status, found, view);
    case "failed":
      return null;
  }
}

function pageWords(atEnd: boolean, full: boolean, found: number, view: View): string {
  if (found === 0) return "";
  const order = view.from === "latest" && !view.key ? "newest first" : "oldest first";
  if (full) return `${count(PAGES_LENGTH_MAX)} messages, ${order}: this is the display limit.${view.key ? "" : " Choose another offset to see more."}`;
  return atEnd ? `${plural(found, "message")}, ${order}` : `${plural(found, "message")} so far, ${order}`;
}

type LiveProps = Extract<Status, { kind: "live" }> & { found: number };

function LiveWords({ state, shown, all, found }: LiveProps) {
  if (state === "waiting") return "The live stream was interrupted. Reconnecting…";
  if (state === "paused") return `Paused, ${plural(found, "message")}. It resumes where it stopped.`;
  const sampled = all > shown * 1.02 && all - shown >= 1;
  return (
    <>
      <span class="live">
        <i aria-hidden="true" />
        Live
      </span>
      {sampled ? (
        <span>
          showing <b>{compact(Math.round(shown))}</b> of <b>{compact(Math.round(all))}</b> messages per second
        </span>
      ) : (
        <span>{all < 0.5 ? "waiting for messages" : `${compact(Math.round(all))} messages per second, all shown`}</span>
      )}
      {found >= TAIL_LENGTH && <span class="quiet">the last {count(TAIL_LENGTH)} stay</span>}
    </>
  );
}

function SearchWords({ progress, found }: { progress: Extract<Status, { kind: "searching" }>["progress"]; found: number }) {
  return (
    <>
      <progress aria-label="Search" {...(progress ? { value: progress.share } : {})} />
      <span>
        {progress && `partition ${progress.partition}, ${plural(progress.scanned, "message")} searched, `}
        <b>{count(found)}</b> found
      </span>
    </>
  );
}

function searchedWords(status: Extract<Status, { kind: "searched" }>, found: number, view: View): string {
  const which = view.from === "latest" ? "newest" : "first";
  const undecoded = status.undecoded > 0 ? ` (${count(status.undecoded)} could not be decoded)` : "";
  const searched = `${plural(status.scanned, "message")} searched${undecoded}`;
  if (status.limited) return `The ${which} ${count(MATCHES_MAX)} that match, ${searched}. For others, narrow the search, or start it from another time.`;
  if (status.cancelled) return `Cancelled: ${count(found)} found, ${searched}`;
  return `${count(found)} found, ${searched}`;
}
