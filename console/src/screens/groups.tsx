/** All groups, and how far they are behind. */

import { useSignal } from "@preact/signals";
import { getGroups } from "../api/broker";
import { getQueues } from "../api/queues";
import { getWorkers } from "../api/tasks";
import type { GroupRow } from "../api/types";
import { groupCommands } from "../commands";
import { bytes, compact, count, plural } from "../logic/format";
import { sorted } from "../logic/sorting";
import { useResource } from "../resource";
import { go, link } from "../router";
import { none } from "../session";
import { SearchBox } from "../ui/controls";
import { Commands } from "../ui/copy";
import { Figure } from "../ui/figure";
import { Grid, type Column, type Sorting } from "../ui/grid";
import { Badge, Empty, Page, Problem, Waiting, type Tone } from "../ui/page";

const REFRESH_MS = 5000;

/** A consumer group's protocol is that of its members. Without members, the broker's word for it says nothing. */
const typeOf = ({ type, member_count }: GroupRow) => (type === "share" || member_count > 0 ? type : "");

const TOPICS: Column<GroupRow> = { title: "Topics", name: "topics", end: true, sortable: true, cell: (row) => count(row.topic_count) };
const COLUMNS: Column<GroupRow>[] = [
  {
    title: "Group",
    name: "name",
    sortable: true,
    cell: (row) => (
      <>
        <a class="name" href={link("groups", row.group)} tabIndex={-1}>
          {row.group}
        </a>
        {row.has_losses && (
          <Badge tone="warn" title="Messages were deleted before the group had read them">
            lost messages
          </Badge>
        )}
      </>
    ),
  },
  { title: "State", name: "state", sortable: true, cell: (row) => <StateBadge state={row.state} /> },
  { title: "Type", name: "type", sortable: true, cell: (row) => typeOf(row) || <span class="none">–</span> },
  { title: "Members", name: "members", end: true, sortable: true, cell: (row) => count(row.member_count) },
  TOPICS,
  {
    title: "Lag, messages",
    name: "lag",
    end: true,
    sortable: true,
    cell: (row) => <Figure value={row.lag_records} exact={row.lag_records_exact} show={compact} />,
  },
  { title: "Lag, bytes", name: "lag-bytes", end: true, sortable: true, cell: (row) => <Figure value={row.lag_bytes} show={bytes} /> },
];

const SORT_KEYS: Record<string, (row: GroupRow) => string | number> = {
  name: (row) => row.group,
  state: (row) => row.state,
  type: typeOf,
  members: (row) => row.member_count,
  topics: (row) => row.topic_count,
  lag: (row) => row.lag_records ?? -1,
  "lag-bytes": (row) => row.lag_bytes ?? -1,
};

/** The number of workers of each group that has any. */
async function getWorkerCounts(signal: AbortSignal): Promise<Map<string, number>> {
  const counts = new Map<string, number>();
  const withSeveralQueues = new Set<string>();
  for (const { group, worker_count } of await getQueues(signal)) {
    if (worker_count === 0) continue;
    if (counts.has(group)) withSeveralQueues.add(group);
    counts.set(group, worker_count);
  }
  for (const group of withSeveralQueues) counts.set(group, (await getWorkers({ group, queue: "" }, signal)).length); // one worker may serve them all
  return counts;
}

/** A group's state and members are those of Kafka's protocol, which other workers do not join. */
function withWorkers(row: GroupRow, workerCount = 0): GroupRow {
  if (row.type !== "share" || workerCount <= row.member_count) return row;
  return { ...row, state: row.member_count === 0 ? "Active" : row.state, member_count: workerCount };
}

/** Groups in any order; of a topic those that read it. */
export function GroupTable({ groups, ofTopic = false }: { groups: readonly GroupRow[]; ofTopic?: boolean }) {
  const sorting = useSignal<Sorting>({ column: "name", descending: false });
  const workerCounts = useResource("workers", getWorkerCounts, REFRESH_MS).data.value;
  const rows = groups.map((row) => withWorkers(row, workerCounts?.get(row.group)));
  return (
    <Grid
      name={`groups${ofTopic ? " grid-readers" : ""}`}
      label="Groups"
      columns={ofTopic ? COLUMNS.filter((column) => column !== TOPICS) : COLUMNS}
      rows={sorted(rows, SORT_KEYS[sorting.value.column]!, sorting.value.descending)}
      keyOf={(row) => row.group}
      onOpen={(row) => go(link("groups", row.group))}
      sorting={sorting.value}
      onSort={(value) => (sorting.value = value)}
      narrowRowHeight={62}
    />
  );
}

export function Groups() {
  const { data, error, reload } = useResource("groups", (signal) => getGroups(signal), REFRESH_MS);
  const search = useSignal("");
  const wanted = search.value.trim().toLowerCase();
  const groups = data.value;
  const found = groups?.filter((row) => row.group.toLowerCase().includes(wanted)) ?? [];
  return (
    <Page title="Groups" facts={groups && groups.length > 0 && <span>{plural(groups.length, "group")}</span>}>
      {error.value !== null && <Problem error={error.value} onRetry={reload} />}
      {groups === null && error.value === null && <Waiting />}
      {groups && groups.length > 0 && (
        <>
          <div class="toolbar">
            <SearchBox label="Search groups" value={search.value} onInput={(value) => (search.value = value)} />
          </div>
          {found.length === 0 && (
            <Empty icon="search" title="No matching groups.">
              <p class="mono">{search}</p>
            </Empty>
          )}
          {found.length > 0 && <GroupTable groups={found} />}
        </>
      )}
      {groups?.length === 0 && <NoGroups />}
    </Page>
  );
}

function NoGroups() {
  return (
    <Empty icon="groups" title={none("consumer groups")}>
      <p>A group tracks the offsets of its consumers. It is created when a member joins or an offset is committed:</p>
      <Commands commands={groupCommands("hello", "readers")} />
    </Empty>
  );
}

const TONES: Record<string, Tone> = {
  stable: "good",
  active: "good",
  preparingrebalance: "warn",
  completingrebalance: "warn",
  assigning: "warn",
  reconciling: "warn",
  dead: "bad",
};

export function StateBadge({ state }: { state: string }) {
  return <Badge tone={TONES[state.toLowerCase().replaceAll(/[_ -]/g, "")] ?? "plain"}>{state}</Badge>;
}
