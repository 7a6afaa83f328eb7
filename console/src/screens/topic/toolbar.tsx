/** What of a topic is shown: where from, which partition, holding which text. */

import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { brokerNow } from "../../api/clock";
import type { Topic } from "../../api/types";
import { parseCondition } from "../../logic/condition";
import { payloadPreview } from "../../logic/payload";
import { readingOf, startOf } from "../../logic/time";
import { Button, SearchBox, Segmented, Select } from "../../ui/controls";
import { coversAllPartitions, isSearch, partitionOf, PARTS, type View } from "./view";

const KEY_LENGTH = 40;

type Mode = "latest" | "earliest" | "from" | "live";

const MODES: readonly (readonly [Mode, string])[] = [
  ["latest", "Newest"],
  ["earliest", "Oldest"],
  ["from", "From…"],
  ["live", "Live"],
];

interface ToolbarProps {
  topic: Topic;
  view: View;
  onView: (view: View) => void;
  onRefresh: () => void;
}

export function Toolbar({ topic, view, onView, onRefresh }: ToolbarProps) {
  const asking = useSignal(modeOf(view.from) === "from");
  const search = useSignal(view.where || view.search);
  const asText = useSignal(view.search !== "");
  const mode = asking.value ? "from" : modeOf(view.from);
  const many = topic.partitions.length > 1;

  useEffect(() => {
    search.value = view.where || view.search;
  }, [view.search, view.where]);

  const choose = (chosen: Mode) => {
    asking.value = chosen === "from";
    if (chosen === "live") onView({ ...view, from: chosen, search: "", where: "" }); // a search covers only what is stored
    else if (chosen !== "from") onView({ ...view, from: chosen });
  };
  const find = (text: string) => {
    search.value = text;
    if (text === "" && isSearch(view)) onView({ ...view, search: "", where: "" });
  };
  const condition = parseCondition(search.value);
  const problem = asText.value ? null : (condition?.problem ?? null);
  const submit = () => {
    if (problem) return;
    const text = search.value;
    const sought = condition && !asText.value ? { search: "", where: text } : { search: text, where: "" };
    if (sought.search === view.search && sought.where === view.where) onRefresh();
    else onView({ ...view, ...sought, from: view.from === "live" ? "latest" : view.from });
  };
  return (
    <div class="toolbar toolbar-messages">
      <Segmented label="Which messages" options={MODES} value={mode} onChange={choose} />
      {many && (
        <Select
          label="Partition"
          options={partitionOptions(topic, view)}
          value={partitionOf(view, topic)}
          onChange={(partition) => onView({ ...view, partition })}
        />
      )}
      {asking.value && <From view={view} onView={onView} topic={topic} />}
      <form
        class="find"
        role="search"
        onSubmit={(event) => {
          event.preventDefault();
          submit();
        }}
      >
        <SearchBox label="Search messages" hint="Text, or total > 100" value={search.value} onInput={find} />
        {condition && (
          <label class="check">
            <input type="checkbox" checked={!asText.value} onChange={(event) => (asText.value = !event.currentTarget.checked)} />
            {condition.comparisons.length === 1 && !condition.problem ? `field ${condition.comparisons[0]!.path.join(".")}` : "condition"} in the value
          </label>
        )}
        {search.value !== "" && (!condition || asText.value) && <Parts view={view} onView={onView} plain={topic.format === "plain"} />}
        {search.value !== "" && (
          <Button type="submit" look="primary" disabled={problem !== null}>
            Search
          </Button>
        )}
        {problem && (
          <p class="field-note field-bad find-problem" role="status">
            {problem}
          </p>
        )}
      </form>
      <Button icon="refresh" label={view.from === "live" ? "Live needs no refresh" : "Refresh"} disabled={view.from === "live"} onClick={onRefresh} />
    </div>
  );
}

interface HistoryProps {
  name: string;
  onLeave: () => void;
  onRefresh: () => void;
}

/** Takes the toolbar's place while the history of a key is shown. */
export function HistoryToolbar({ name, onLeave, onRefresh }: HistoryProps) {
  return (
    <div class="toolbar toolbar-messages">
      <Button onClick={onLeave}>All messages</Button>
      <span>
        History of the key <b class="mono">{payloadPreview(name, KEY_LENGTH)}</b>
      </span>
      <Button icon="refresh" label="Refresh" onClick={onRefresh} />
    </div>
  );
}

interface PartProps {
  view: View;
  onView: (view: View) => void;
}

/** An offset or a time, and what the text means before it is asked for. */
function From({ view, onView, topic }: PartProps & { topic: Topic }) {
  const text = useSignal(modeOf(view.from) === "from" ? view.from : "");
  const start = text.value.trim() === "" ? "" : startOf(text.value.trim(), topic, brokerNow());
  const understood = /^(\d+|@\d+)$/.test(start);
  return (
    <form
      class="from"
      onSubmit={(event) => {
        event.preventDefault();
        if (understood) onView({ ...view, from: text.value.trim() });
      }}
    >
      <input
        class="input"
        aria-label="Offset or time"
        aria-describedby="from-note"
        aria-invalid={text.value !== "" && !understood}
        placeholder={topic.format === "batch" ? "offset, 10m ago, 14:30…" : "offset in bytes, 10m ago…"}
        autocomplete="off"
        ref={(element) => void (element && text.peek() === "" && element.focus())}
        value={text.value}
        onInput={(event) => (text.value = event.currentTarget.value)}
      />
      <Button type="submit" disabled={!understood}>
        Go
      </Button>
      <span class="from-note quiet" id="from-note" role="status">
        {meaningOf(text.value.trim(), start)}
      </span>
    </form>
  );
}

function meaningOf(text: string, start: string): string {
  if (text === "" || /^\d+$/.test(start)) return "";
  return /^@\d+$/.test(start) ? readingOf(Number(start.slice(1))) : "an offset, or a time such as 10m ago, 14:30 or 2026-01-31 14:30";
}

function Parts({ view, onView, plain }: PartProps & { plain: boolean }) {
  if (plain) return null; // there are values only
  const toggle = (part: string, on: boolean) => {
    const parts = PARTS.filter((each) => (each === part ? on : view.parts.includes(each)));
    if (parts.length) onView({ ...view, parts });
  };
  return (
    <fieldset class="parts">
      <legend class="unseen">Search in</legend>
      {PARTS.map((part) => (
        <label key={part} class="check">
          <input
            type="checkbox"
            checked={view.parts.includes(part)}
            onChange={(event) => toggle(part, event.currentTarget.checked)}
          />
          {part}
        </label>
      ))}
    </fieldset>
  );
}

function partitionOptions(topic: Topic, view: View): [string, string][] {
  const each = topic.partitions.map(({ partition }): [string, string] => [String(partition), `Partition ${partition}`]);
  return coversAllPartitions(view, topic) ? [["", "All partitions"], ...each] : each;
}

function modeOf(from: string): Mode {
  return from === "latest" || from === "earliest" || from === "live" ? from : "from";
}
