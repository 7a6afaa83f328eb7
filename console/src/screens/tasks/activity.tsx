/** The attempts of an application or of one task over time, with a mark where each release begins. */

import { useSignal } from "@preact/signals";
import type { TaskHistory } from "../../api/tasks";
import { compact, count, span } from "../../logic/format";
import { Chart, type Line } from "../../ui/chart";
import { Segmented } from "../../ui/controls";
import { SPANS, total, type SpanName } from "../queue/history";

type Series = TaskHistory["hour"];

export const timesOf = (series: Series) => series.done.map((_, index) => series.start_ms + index * series.interval_ms);

export const outcomeLines = (series: Series): Line[] => [
  { name: "done", tone: "one", points: series.done },
  { name: "retried", tone: "three", points: series.retried },
  { name: "failed", tone: "bad", points: series.failed },
];

interface Props {
  history: TaskHistory;
  withDurations: boolean;
  /** Whether all jobs that have failed were retried or cancelled since. */
  isResolved: boolean;
}

export function Activity({ history, withDurations, isResolved }: Props) {
  const isQuiet = total([...history.hour.done, ...history.hour.retried, ...history.hour.failed]) === 0;
  const choice = useSignal<SpanName | null>(null);
  const name = choice.value ?? (isQuiet ? "Day" : "Hour");
  const axis = SPANS[name];
  const series = name === "Hour" ? history.hour : history.day;
  const times = timesOf(series);
  const marks = history.releases.map(({ release, first_ms }) => ({ time_ms: first_ms, label: release }));

  const failed = total(series.failed);
  const outcomes = outcomeLines(series);
  const durations: Line[] = [
    { name: "mean duration", tone: "two", points: series.mean_ms },
    { name: "longest", tone: "three", points: series.max_ms },
  ];
  return (
    <section class="panel history" aria-label="History">
      <header>
        <p class="figure">
          <b>{count(total(series.done))}</b> done
        </p>
        <p class="figure">
          <b>{count(total(series.retried))}</b> retried
        </p>
        <p class={`figure${failed > 0 && !isResolved ? " figure-bad" : ""}`}>
          <b>{count(failed)}</b> failed in the last {name.toLowerCase()}
          {failed > 0 && isResolved && ", none left"}
        </p>
        {history.is_counting && <p class="quiet">Still counting the records from before the restart…</p>}
        <Segmented label="Time span" options={(Object.keys(SPANS) as SpanName[]).map((each) => [each, each] as const)} value={name} onChange={(each) => (choice.value = each)} />
      </header>
      <div class="task-charts">
        <Chart title="Attempts by outcome" lines={outcomes} times={times} format={compact} least={3} bars={axis} marks={marks} note={`per ${axis.unit}`} />
        {withDurations && <Chart title="Durations" lines={durations} times={times} format={span} least={30} intervals={axis} marks={marks} />}
      </div>
    </section>
  );
}
