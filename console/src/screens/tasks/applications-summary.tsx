/** The jobs of each application, with which the overview opens: finished, failing, ready, and for how long. */

import { getTaskHistory } from "../../api/application";
import { query, words } from "../../api/client";
import { brokerNow } from "../../api/clock";
import type { ListedState, QueueRow } from "../../api/types";
import { waitingSince } from "../../logic/attention";
import { compact, count, duration, plural } from "../../logic/format";
import { useResource } from "../../resource";
import { link } from "../../router";
import { Chart } from "../../ui/chart";
import { SPANS, total } from "../queue/history";
import { outcomeLines, timesOf } from "./activity";

const REFRESH_MS = 5000;
/** Each takes a request. */
const SHOWN_MAX = 3;

export function ApplicationsSummary({ queues }: { queues: QueueRow[] }) {
  const groups = [...new Set(queues.map(({ group }) => group))].sort();
  return (
    <>
      {groups.slice(0, SHOWN_MAX).map((group) => (
        <Summary key={group} group={group} queues={queues.filter((queue) => queue.group === group)} withChart={groups.length === 1} />
      ))}
      {groups.length > SHOWN_MAX && (
        <p class="panel all-clear">
          <a href={link("tasks")}>{plural(groups.length - SHOWN_MAX, "more application")}</a>
        </p>
      )}
    </>
  );
}

function Summary({ group, queues, withChart }: { group: string; queues: QueueRow[]; withChart: boolean }) {
  const { data, error } = useResource(group, (signal) => getTaskHistory({ group, queue: "" }, "", signal), REFRESH_MS);
  const hour = data.value?.hour;
  const now_ms = brokerNow();
  const wait_ms = now_ms - Math.min(...queues.map((queue) => waitingSince(queue) ?? now_ms));
  const sum = (state: ListedState) => count(total(queues.map((queue) => queue[state])));
  return (
    <section class="panel jobs-summary" aria-label={`Jobs of ${group}`}>
      <h2>
        Jobs of <a href={`${link("tasks")}${query({ group })}`}>{group}</a>
      </h2>
      <div class="jobs-figures">
        <p class="figure">
          <b>{hour ? count(total(hour.done)) : "–"}</b> done in the last hour
        </p>
        <p class={`figure${hour?.failed.some(Boolean) ? " figure-bad" : ""}`}>
          <b>{hour ? count(total(hour.failed)) : "–"}</b> failed in the last hour{hour && `, ${count(total(hour.retried))} retried`}
        </p>
        <p class="figure">
          <b>{sum("ready")}</b> ready, {sum("running")} running, {sum("delayed")} delayed{queues.some((queue) => queue.waiting > 0) && `, ${sum("waiting")} waiting`}
        </p>
        <p class="figure">
          <b>{wait_ms > 0 ? duration(wait_ms) : "–"}</b> longest wait
        </p>
      </div>
      {error.value !== null && <p class="quiet">{words(error.value)}</p>}
      {hour && withChart && <Chart title="Attempts by outcome" lines={outcomeLines(hour)} times={timesOf(hour)} format={compact} least={3} bars={SPANS.Hour} note="per minute" />}
    </section>
  );
}
