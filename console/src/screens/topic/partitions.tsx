/** Where each partition begins and ends, and how much of the disk it takes. */

import { useSignal } from "@preact/signals";
import { changeTopic } from "../../api/broker";
import type { Partition, Topic } from "../../api/types";
import { bytes, count, plural } from "../../logic/format";
import { go, link } from "../../router";
import { Button, TextField } from "../../ui/controls";
import { Figure } from "../../ui/figure";
import { FormDialog } from "../../ui/form-dialog";
import { Grid, type Column } from "../../ui/grid";

export function Partitions({ topic, onChange }: { topic: Topic; onChange: () => void }) {
  const adding = useSignal(false);
  const largest = Math.max(1, ...topic.partitions.map((each) => each.size_bytes));
  const inRecords = topic.offset_unit === "records";
  const columns: Column<Partition>[] = [
    { title: "Partition", name: "partition", cell: (each) => each.partition },
    { title: "First offset", name: "start", end: true, cell: (each) => count(each.log_start_offset) },
    { title: "Next offset", name: "next", end: true, cell: (each) => <NextOffset partition={each} /> },
    ...(inRecords
      ? [
          {
            title: "Messages",
            name: "messages",
            end: true,
            cell: (each: Partition) => <Figure value={each.record_count} exact={each.record_count_exact} show={count} />,
          },
        ]
      : []),
    { title: "Segments", name: "segments", end: true, cell: (each) => count(each.segment_count) },
    { title: "Size", name: "size", end: true, cell: (each) => bytes(each.size_bytes) },
    { title: "Share of the largest", name: "share", untitled: true, cell: (each) => <Share share={each.size_bytes / largest} /> },
  ];
  return (
    <>
      <div class="toolbar">
        <p class="quiet toolbar-text">
          {offsetsExplained(topic)}
        </p>
        {!topic.internal && topic.operations.includes("alter") && (
          <Button icon="plus" onClick={() => (adding.value = true)}>
            Add partitions
          </Button>
        )}
      </div>
      <Grid
        name="partitions"
        label="Partitions"
        columns={columns}
        rows={topic.partitions}
        keyOf={(each) => String(each.partition)}
        onOpen={(each) => go(`${link("topics", topic.name)}?partition=${each.partition}`)}
        narrowRowHeight={56}
      />
      {adding.value && <AddPartitions topic={topic} onChange={onChange} onClose={() => (adding.value = false)} />}
    </>
  );
}

function offsetsExplained(topic: Topic): string {
  if (topic.offset_unit === "bytes") return "Offsets are positions in the file, in bytes.";
  const isDense = topic.partitions.every((each) => each.record_count_exact && each.record_count === each.last_stable_offset - each.log_start_offset);
  return isDense ? "Offsets count messages." : "Some offsets have no message, as after compaction or transactions.";
}

/** The end of the log, and where readers stop if an open transaction holds them back. */
function NextOffset({ partition: { last_stable_offset, log_end_offset } }: { partition: Partition }) {
  return (
    <>
      {count(log_end_offset)}
      {last_stable_offset < log_end_offset && (
        <span class="quiet" title="The last stable offset: readers stop here until an open transaction ends">
          {` (stable ${count(last_stable_offset)})`}
        </span>
      )}
    </>
  );
}

function Share({ share }: { share: number }) {
  return (
    <span class="meter" aria-hidden="true">
      <i style={{ width: `${share * 100}%` }} />
    </span>
  );
}

interface AddProps {
  topic: Topic;
  onChange: () => void;
  onClose: () => void;
}

function AddPartitions({ topic, onChange, onClose }: AddProps) {
  const now = topic.partitions.length;
  const wanted = useSignal(String(now + 1));
  return (
    <FormDialog
      title="Add partitions"
      action="Add"
      missing={!(Number(wanted.value) > now) && `Enter a number above ${now}.`}
      submit={() => changeTopic(topic.name, { partitions: Number(wanted.value) })}
      done={`${topic.name} has ${plural(Number(wanted.value), "partition")}`}
      onDone={onChange}
      onClose={onClose}
    >
      <p>
        Keys are spread over all partitions, so some keys go to another partition from then on. There is no way back to
        fewer.
      </p>
      <TextField
        label="Total partitions"
        hint={`${now} now`}
        value={wanted.value}
        onInput={(value) => (wanted.value = value)}
        isFirst
        attributes={{ type: "number", min: now + 1, max: 10_000 }}
      />
    </FormDialog>
  );
}
