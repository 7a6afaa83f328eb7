/** The dialog that moves a group elsewhere: first it shows from where to where, then it sets exactly those offsets. */

import { useSignal } from "@preact/signals";
import { useMemo } from "preact/hooks";
import { previewReset, setOffsets } from "../../api/broker";
import { Refusal } from "../../api/client";
import { brokerNow } from "../../api/clock";
import { getQueue } from "../../api/queues";
import type { OffsetMove, Queue } from "../../api/types";
import { count, plural } from "../../logic/format";
import { parseTime, readingOf, TIME_ADVICE } from "../../logic/time";
import { Field, Segmented, Select } from "../../ui/controls";
import { FormDialog } from "../../ui/form-dialog";
import { Notice } from "../../ui/page";

type Target = "earliest" | "latest" | "time" | "offset";

const TARGETS: readonly (readonly [Target, string])[] = [
  ["earliest", "Earliest"],
  ["latest", "Latest"],
  ["time", "Time"],
  ["offset", "Offset"],
];
/** Moves that are listed; of more only the number is said. */
const MOVES_SHOWN = 200;

interface ResetProps {
  group: string;
  hasQueues: boolean;
  /** Those that the group reads, or has a queue for. */
  partitions: readonly { topic: string; partition: number }[];
  onReset: () => void;
  onClose: () => void;
}

interface ResetForm {
  topic: string;
  /** Empty for all. */
  partition: string;
  target: Target;
  text: string;
}

interface Preview {
  /** The form for which it was made. Its answer may arrive after the form has changed. */
  form: ResetForm;
  moves: OffsetMove[];
  queue: Queue | null;
}

export function ResetOffsets({ group, hasQueues, partitions, onReset, onClose }: ResetProps) {
  const topics = [...new Set(partitions.map((each) => each.topic))].sort();
  const typed = useSignal<ResetForm>({ topic: topics[0]!, partition: "", target: "earliest", text: "" });
  const latest = useSignal<Preview | null>(null);
  const change = (part: Partial<ResetForm>) => (typed.value = { ...typed.value, ...part });

  const form = typed.value;
  const { topic, partition, target, text } = form;
  const preview = latest.value?.form === form ? latest.value : null;
  const time_ms = useMemo(() => parseTime(text, brokerNow()), [form]);
  const to = destination(form, time_ms);
  const numbers = partitions.filter((each) => each.topic === topic).map((each) => String(each.partition));

  const look = async () => {
    const moves = await previewReset(group, { topic, to: to!, partition: partition === "" ? null : Number(partition) });
    latest.value = { form, moves, queue: hasQueues ? await getQueue({ group, topic }) : null };
    return null;
  };
  const reset = async ({ moves }: Preview) => {
    try {
      await setOffsets(group, moves);
    } catch (error) {
      if (error instanceof Refusal && error.code === "PREVIEW_OUTDATED") latest.value = null;
      throw error;
    }
    return `${plural(moves.length, "offset")} of ${topic} reset`;
  };

  return (
    <FormDialog
      title="Reset offsets"
      look="wide"
      action={preview ? `Reset ${plural(preview.moves.length, "offset")}` : "Preview"}
      danger={preview !== null}
      disabled={preview?.moves.length === 0}
      missing={to === null && (target === "time" ? "Enter a time." : "Enter an offset, such as 1200.")}
      submit={() => (preview ? reset(preview) : look())}
      done={(report) => report}
      ifUnknown={preview ? "The offsets may have been reset anyway, so check before you try again." : "Nothing was changed."}
      onDone={onReset}
      onClose={onClose}
    >
      <div class="fields">
        <Field label="Topic">
          {({ id }) => <Select id={id} label="Topic" options={topics.map((each) => [each, each] as const)} value={topic} onChange={(value) => change({ topic: value, partition: "" })} />}
        </Field>
        <Field label="Partition">
          {({ id }) => (
            <Select id={id} label="Partition" options={[["", "All"], ...numbers.map((each) => [each, each] as const)]} value={partition} onChange={(value) => change({ partition: value })} />
          )}
        </Field>
      </div>
      <div class="field">
        <span class="label">To</span>
        <div class="reset-to">
          <Segmented label="To" options={TARGETS} value={target} onChange={(value) => change({ target: value })} />
          {(target === "time" || target === "offset") && (
            <input
              class="input"
              aria-label={target === "time" ? "Time" : "Offset"}
              placeholder={target === "time" ? "10m ago, 14:30, 2026-01-31 14:30" : "offset"}
              autocomplete="off"
              value={text}
              onInput={(event) => change({ text: event.currentTarget.value })}
            />
          )}
        </div>
        {target === "time" && text.trim() !== "" && <p class="field-note">{time_ms === null ? TIME_ADVICE : readingOf(time_ms)}</p>}
      </div>
      {preview && <Moves moves={preview.moves} />}
      {preview?.queue && <QueueEffects queue={preview.queue} moves={preview.moves} />}
    </FormDialog>
  );
}

function destination({ target, text }: ResetForm, time_ms: number | null): string | number | null {
  if (target === "earliest" || target === "latest") return target;
  if (target === "offset") return /^\d+$/.test(text.trim()) ? Number(text.trim()) : null;
  return time_ms === null ? null : `@${time_ms}`;
}

/** A queue forgets its jobs in each partition that is reset, and reads that partition again from the new offset. */
function QueueEffects({ queue, moves }: { queue: Queue; moves: OffsetMove[] }) {
  const unfinished = new Map(queue.partitions.map((each) => [each.partition, each.unfinished]));
  const droppedBy = ({ partition, from, to }: OffsetMove) => Math.min(unfinished.get(partition) ?? 0, Math.max(0, to - (from ?? 0)));
  const dropped = moves.reduce((sum, move) => sum + droppedBy(move), 0);
  return (
    <Notice tone="warn">
      <p>
        <b>{dropped === 0 ? "No unfinished job is dropped." : `Up to ${plural(dropped, "unfinished job is", "unfinished jobs are")} dropped, and will never run.`}</b>
      </p>
      <p>
        Every message from the new offset on becomes a new job, so <b>jobs that were done, failed or cancelled run again</b>. That also holds for a partition whose offset stays.
      </p>
    </Notice>
  );
}

function Moves({ moves }: { moves: OffsetMove[] }) {
  if (moves.length === 0) return <p class="quiet">Nothing to move: the group has no such offset.</p>;
  return (
    <div class="moves" role="region" aria-label="Preview" tabIndex={0}>
      <table>
        <thead>
          <tr>
            <th>Partition</th>
            <th class="end">From</th>
            <th class="end">To</th>
            <th class="end">Change</th>
          </tr>
        </thead>
        <tbody>
          {moves.slice(0, MOVES_SHOWN).map((move) => (
            <tr key={`${move.topic}/${move.partition}`}>
              <td>{move.partition}</td>
              <td class="end">{move.from === null ? "none" : count(move.from)}</td>
              <td class="end">{count(move.to)}</td>
              <td class="end">{move.from === null ? "" : difference(move.to - move.from)}</td>
            </tr>
          ))}
        </tbody>
      </table>
      {moves.length > MOVES_SHOWN && <p class="quiet">and {count(moves.length - MOVES_SHOWN)} more</p>}
    </div>
  );
}

function difference(by: number): string {
  return by === 0 ? "stays" : `${by > 0 ? "+" : "−"}${count(Math.abs(by))}`;
}
