/** The top of the overview: the jobs of the applications, and what needs attention, each with a link to its page. */

import { useSignal } from "@preact/signals";
import { getGroups } from "../api/broker";
import { query, Refusal } from "../api/client";
import { brokerNow } from "../api/clock";
import { getOutboxes } from "../api/outboxes";
import { getQueues } from "../api/queues";
import { getSchedules } from "../api/schedules";
import { concernsOf, type Concern } from "../logic/attention";
import { count } from "../logic/format";
import { isTaskQueue } from "../logic/jobs";
import { useResource } from "../resource";
import { link } from "../router";
import { Button } from "../ui/controls";
import { Icon, type IconName } from "../ui/icon";
import { onDemand } from "../ui/on-demand";
import { Problem } from "../ui/page";

const ApplicationsSummary = onDemand(async () => (await import("./tasks/applications-summary")).ApplicationsSummary);

const REFRESH_MS = 5000;
/** There can be fifty pages of schedules. */
const SCHEDULES_REFRESH_MS = 30_000;
const SHOWN_FIRST = 5;
const SHOWN_MORE = 50;

const LOOKS: Record<Concern["kind"], [IconName, "bad" | "warn"]> = {
  problem: ["warning", "bad"],
  failing: ["tasks", "bad"],
  failed: ["close", "bad"],
  "put-off": ["tasks", "warn"],
  stalled: ["tasks", "warn"],
  unattended: ["user", "warn"],
  paused: ["pause", "warn"],
  backlog: ["clock", "warn"],
  key: ["clock", "warn"],
  lag: ["groups", "warn"],
};

export function Attention() {
  const queues = useResource("queues", (signal) => getQueues(signal), REFRESH_MS);
  const groups = useResource("groups", (signal) => getGroups(signal), REFRESH_MS);
  const schedules = useResource("schedules", (signal) => getSchedules(signal), SCHEDULES_REFRESH_MS);
  const outboxes = useResource("outboxes", (signal) => getOutboxes("", signal), REFRESH_MS);
  const sources = [queues, groups, schedules, outboxes];
  const refused = sources.find(({ error }) => error.value instanceof Refusal);
  const isComplete = sources.every(({ data, error }) => data.value !== null && error.value === null);
  const concerns = concernsOf(queues.data.value ?? [], groups.data.value ?? [], schedules.data.value ?? [], brokerNow(), outboxes.data.value ?? []);
  const taskQueues = queues.data.value?.filter(isTaskQueue) ?? [];
  return (
    <>
      {taskQueues.length > 0 && <ApplicationsSummary queues={taskQueues} />}
      {refused && <Problem error={refused.error.value} onRetry={refused.reload} />}
      {concerns.length > 0 && <Concerns concerns={concerns} />}
      {concerns.length === 0 && !refused && (
        <p class="panel all-clear">
          {isComplete && <Icon name="check" />}
          {isComplete ? "No queue, group or schedule needs attention." : <span class="waiting">Checking queues, groups and schedules…</span>}
        </p>
      )}
    </>
  );
}

function Concerns({ concerns }: { concerns: Concern[] }) {
  const shown = useSignal(SHOWN_FIRST);
  const rest = concerns.length - shown.value;
  return (
    <section class="panel attention" aria-label="Needs attention">
      <header>
        <h2>
          Needs attention <span class="tab-count">{count(concerns.length)}</span>
        </h2>
        {concerns.length > SHOWN_FIRST && (
          <Button look="quiet" onClick={() => (shown.value = rest > 0 ? shown.value + SHOWN_MORE : SHOWN_FIRST)}>
            {rest > 0 ? `Show ${Math.min(rest, SHOWN_MORE)} more` : "Show fewer"}
          </Button>
        )}
      </header>
      <ul>
        {concerns.slice(0, shown.value).map(({ kind, title, place, detail, path, query: parameters = {} }, index) => (
          <li key={index}>
            <a href={link(...path) + query(parameters)}>
              <span class={`concern-icon badge-${LOOKS[kind][1]}`}>
                <Icon name={LOOKS[kind][0]} />
              </span>
              <b>{title}</b>{" "}
              <span class="concern-place" title={place}>
                {place}
              </span>{" "}
              <span class="sentence quiet">{detail}</span>
              <Icon name="right" />
            </a>
          </li>
        ))}
      </ul>
    </section>
  );
}
