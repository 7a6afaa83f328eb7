/** How many attempts succeeded and failed in a queue, over time. */

import { useSignal } from "@preact/signals";
import { words } from "../../api/client";
import { getHistory, type QueueName } from "../../api/queues";
import { clock, compact, count } from "../../logic/format";
import { barsOf } from "../../logic/job-history";
import { useResource } from "../../resource";
import { Chart, type Line } from "../../ui/chart";
import { Segmented } from "../../ui/controls";

const REFRESH_MS = 2000;
const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
export const SPANS = {
  Hour: { span_ms: HOUR_MS, label_ms: 15 * MINUTE_MS, width_ms: MINUTE_MS, unit: "minute" },
  Day: { span_ms: 24 * HOUR_MS, label_ms: 6 * HOUR_MS, width_ms: 30 * MINUTE_MS, unit: "half hour" },
};
export type SpanName = keyof typeof SPANS;

export const total = (counts: number[]) => counts.reduce((sum, each) => sum + each, 0);

/** The done jobs and the failed attempts of the last hour or day, as totals and as a chart. */
export function History({ queue }: { queue: QueueName }) {
  const { data, error } = useResource("history", (signal) => getHistory(queue, signal), REFRESH_MS);
  const chosen = useSignal<SpanName>("Hour");
  const span = SPANS[chosen.value];
  const history = data.value;
  const bars = history && barsOf(history, span.span_ms, span.width_ms);
  // A broker starts counting when it loads the queue.
  const since = bars && history.start_ms > bars.times[0]! + span.width_ms ? ` since ${clock(history.start_ms).slice(0, 5)}` : "";
  const failedCount = bars ? total(bars.failed) : 0;
  const lines: Line[] = [
    { name: "done", tone: "one", points: bars?.done ?? [] },
    { name: "failed attempts", tone: "bad", points: bars?.failed ?? [] },
  ];
  return (
    <section class="panel history" aria-label="History">
      <header>
        <p class="figure">
          <b>{bars ? count(total(bars.done)) : "–"}</b> done
        </p>
        <p class={`figure${failedCount > 0 ? " figure-bad" : ""}`} title="Every failed attempt counts, also if its job is retried">
          <b>{bars ? count(failedCount) : "–"}</b> {failedCount === 1 ? "failed attempt" : "failed attempts"}
        </p>
        <Segmented
          label="Time span"
          options={(Object.keys(SPANS) as SpanName[]).map((name) => [name, name] as const)}
          value={chosen.value}
          onChange={(name) => (chosen.value = name)}
        />
      </header>
      {bars === null && error.value !== null ? (
        <p class="quiet">{words(error.value)}</p>
      ) : (
        <Chart
          title="Done jobs and failed attempts"
          lines={lines}
          times={bars?.times ?? []}
          format={compact}
          least={3}
          bars={span}
          note={`per ${span.unit}${since}`}
        />
      )}
    </section>
  );
}
