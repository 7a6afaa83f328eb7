/** All queues, with the totals of their jobs. */

import { useSignal } from "@preact/signals";
import { getQueues } from "../api/queues";
import type { QueueRow } from "../api/types";
import { queueCommands } from "../commands";
import { compact, plural } from "../logic/format";
import { useResource } from "../resource";
import { none } from "../session";
import { SearchBox } from "../ui/controls";
import { Commands } from "../ui/copy";
import { Empty, Page, Problem, Waiting } from "../ui/page";
import { JOB_STATES, QueueTable, STATES } from "./queue/queue-table";

const REFRESH_MS = 3000;

export function Queues() {
  const { data, error, reload } = useResource("queues", (signal) => getQueues(signal), REFRESH_MS);
  const search = useSignal("");
  const wanted = search.value.trim().toLowerCase();
  const queues = data.value;
  const found = queues?.filter((row) => `${row.topic} for ${row.group}`.toLowerCase().includes(wanted)) ?? [];
  const facts = queues && queues.length > 0 && <span>{plural(queues.length, "queue")}</span>;
  return (
    <Page title="Queues" facts={facts}>
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      {queues === null && error.value === null && <Waiting />}
      {queues && queues.length > 0 && (
        <>
          <Totals queues={queues} />
          <div class="toolbar">
            <SearchBox label="Search queues" value={search.value} onInput={(value) => (search.value = value)} />
          </div>
          {found.length > 0 ? (
            <QueueTable queues={found} />
          ) : (
            <Empty icon="search" title="No matching queues.">
              <p class="mono">{search}</p>
            </Empty>
          )}
        </>
      )}
      {queues?.length === 0 && (
        <Empty icon="queues" title={none("queues")}>
          <p>A queue hands the messages of a topic to a group of workers, as jobs. The first worker creates it:</p>
          <Commands commands={queueCommands("emails", "mailers")} />
        </Empty>
      )}
    </Page>
  );
}

function Totals({ queues }: { queues: readonly QueueRow[] }) {
  return (
    <dl class="panel totals">
      {JOB_STATES.map((state) => {
        const total = queues.reduce((sum, row) => sum + row[state], 0);
        return (
          <div key={state}>
            <dt>{STATES[state]}</dt>
            <dd class={`figure${state === "failed" && total > 0 ? " figure-bad" : ""}`}>
              <b>{compact(total)}</b>
            </dd>
          </div>
        );
      })}
    </dl>
  );
}
