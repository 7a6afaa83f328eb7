/** One group: its queues or its offset in each partition, its members and settings, and moving it elsewhere. */

import { useSignal } from "@preact/signals";
import { getGroup } from "../../api/broker";
import { isMissing, Refusal } from "../../api/client";
import { getQueuesOf } from "../../api/queues";
import type { Group, GroupMember, GroupOffset, Queue } from "../../api/types";
import { groupCommands } from "../../commands";
import { ago, count, listed, plural, timestamp } from "../../logic/format";
import { lagText, UPPER_BOUND } from "../../logic/lag";
import { useResource } from "../../resource";
import { go, link } from "../../router";
import { Button } from "../../ui/controls";
import { Commands } from "../../ui/copy";
import { Grid, type Column } from "../../ui/grid";
import { Badge, Empty, Notice, Page, Problem, Tabs, Waiting } from "../../ui/page";
import { StateBadge } from "../groups";
import { OpenTransactions } from "../open-transactions";
import { QueueTable } from "../queue/queue-table";
import { DeleteGroup } from "./delete-group";
import { GroupSettings } from "./group-settings";
import { lagShares, lostAmounts, partitionLag } from "./partition-lag";
import { ResetOffsets } from "./reset-offsets";

const REFRESH_MS = 2000;

async function getGroupWithQueues(name: string, signal: AbortSignal): Promise<Group & { queues: Queue[] }> {
  const group = await getGroup(name, signal);
  return { ...group, queues: group.type === "share" ? await getQueuesOf(name, signal) : [] };
}

export function GroupScreen({ name, tab }: { name: string; tab: string | undefined }) {
  const { data, error, reload } = useResource(name, (signal) => getGroupWithQueues(name, signal), REFRESH_MS);
  const resetting = useSignal(false);
  const deleting = useSignal(false);
  const group = data.value;
  const missing = isMissing(error.value);
  const inUse = group !== null && (group.members.length > 0 || group.queues.some((queue) => queue.worker_count > 0));
  const isShare = group?.type === "share";
  const queued = group?.queues.flatMap(({ topic, partitions }) => partitions.map(({ partition }) => ({ topic, partition }))) ?? [];
  const lost = lostAmounts(group?.offsets ?? []);
  const partitions = isShare ? queued : (group?.offsets ?? []);
  return (
    <Page
      title={name}
      above={{ title: "Groups", href: link("groups") }}
      facts={group && <GroupFacts group={group} />}
      actions={
        group &&
        !missing && (
          <>
            {group.operations.includes("delete") && (
              <Button icon="trash" label="Delete group" disabled={inUse} onClick={() => (deleting.value = true)} />
            )}
            {group.operations.includes("read") && partitions.length > 0 && (
              <Button disabled={inUse} onClick={() => (resetting.value = true)}>
                Reset offsets…
              </Button>
            )}
          </>
        )
      }
    >
      {missing && (
        <Empty icon="groups" title="There is no such group.">
          <p>It may have been deleted, or its offsets have expired.</p>
        </Empty>
      )}
      {error.value !== null && !missing && (!group || error.value instanceof Refusal) && <Problem error={error.value} onRetry={reload} />}
      {!group && error.value === null && <Waiting />}
      {group && !missing && (
        <>
          {group.damage !== null && <Notice tone="warn">Committed offsets may be lost or outdated, because {group.damage}.</Notice>}
          {lost.length > 0 && <Notice tone="warn">The group has lost {listed(lost)}, deleted before the group had read them. The lag leaves them out.</Notice>}
          <OpenTransactions transactions={group.open_transactions} />
          {inUse && <Notice>The group has active {isShare ? "workers" : "members"}. Stop them before you reset its offsets or delete it.</Notice>}
          {(group.type !== "classic" || group.members.length === 0) && group.operations.includes("describe_configs") && (
            <Tabs
              label="Parts of the group"
              tabs={[
                { href: link("groups", name), title: isShare ? "Queues" : "Progress", current: tab !== "settings" },
                { href: link("groups", name, "settings"), title: "Settings", current: tab === "settings" },
              ]}
            />
          )}
          {tab === "settings" ? (
            <GroupSettings group={group} />
          ) : (
            <>
              {isShare ? <QueueTable queues={group.queues} /> : <Offsets group={group} />}
              {(!isShare || group.members.length > 0) && <Members group={group} />}
            </>
          )}
        </>
      )}
      {resetting.value && group && (
        <ResetOffsets group={name} hasQueues={isShare} partitions={partitions} onReset={reload} onClose={() => (resetting.value = false)} />
      )}
      {deleting.value && <DeleteGroup name={name} queues={isShare ? group.queues : null} onClose={() => (deleting.value = false)} />}
    </Page>
  );
}

function GroupFacts({ group }: { group: Group }) {
  if (group.type === "share") {
    return (
      <>
        <span>share</span>
        <span>{plural(group.lag_records ?? 0, "unfinished job")}</span>
      </>
    );
  }
  return (
    <>
      <StateBadge state={group.state} />
      {group.members.length > 0 && <span>{group.type}</span>}
      {group.protocol && <span title="How partitions are assigned">{group.protocol}</span>}
      <span>generation {count(group.generation)}</span>
      <span title="Partitions without a committed offset count from their start">lag {lagText(group)}</span>
    </>
  );
}

function Offsets({ group }: { group: Group }) {
  if (group.offsets.length === 0) {
    return (
      <Empty icon="groups" title="No offsets committed yet">
        <p>Offsets appear here after a member commits them.</p>
        <Commands commands={groupCommands("hello", group.group)} />
      </Empty>
    );
  }
  const shareOf = lagShares(group.offsets);
  const clients = new Map(group.members.map((member) => [member.member_id, member.client_id]));
  const columns: Column<GroupOffset>[] = [
    { title: "Topic", name: "name", cell: (each) => <TopicLink topic={each.topic} /> },
    { title: "Part.", name: "partition", end: true, cell: (each) => each.partition },
    { title: "Committed", name: "offset", end: true, cell: (each) => <Committed offset={each} /> },
    { title: "End", name: "next", end: true, cell: (each) => count(each.last_stable_offset) },
    { title: "Lag", name: "lag", end: true, cell: (each) => <span title={each.lag_records_exact ? undefined : UPPER_BOUND}>{partitionLag(each)}</span> },
    { title: "Share of the largest lag", name: "share", untitled: true, cell: (each) => <LagBar share={shareOf(each)} /> },
    { title: "Read by", name: "member", cell: (each) => (each.member_id && clients.get(each.member_id)) || <span class="none">nobody</span> },
  ];
  return (
    <section class="part">
      <h2>Offsets</h2>
      <Grid
        name="offsets"
        label="Offsets by partition"
        columns={columns}
        rows={group.offsets}
        keyOf={(each) => `${each.topic}/${each.partition}`}
        onOpen={(each) => go(`${link("topics", each.topic)}?partition=${each.partition}&from=${each.offset ?? "earliest"}`)}
        narrowRowHeight={62}
      />
    </section>
  );
}

function TopicLink({ topic }: { topic: string }) {
  return (
    <a class="name" href={link("topics", topic)} tabIndex={-1}>
      {topic}
    </a>
  );
}

function Committed({ offset }: { offset: GroupOffset }) {
  if (offset.offset === null || offset.committed_ms === null) return <span class="none">not yet</span>;
  const when = `${timestamp(offset.committed_ms)}, ${ago(offset.committed_ms, Date.now())}`;
  return <span title={`Committed ${when}${offset.metadata ? `, saying: ${offset.metadata}` : ""}`}>{count(offset.offset)}</span>;
}

function LagBar({ share }: { share: number }) {
  return (
    <span class="meter" aria-hidden="true">
      <i style={{ width: `${share * 100}%` }} />
    </span>
  );
}

function Members({ group }: { group: Group }) {
  return (
    <section class="part">
      <h2>
        Members <span class="tab-count">{group.members.length}</span>
      </h2>
      {group.members.length === 0 && <p class="quiet">This group has no active members.</p>}
      <ul class="members">
        {group.members.map((member) => (
          <Member key={member.member_id} member={member} />
        ))}
      </ul>
    </section>
  );
}

/** Assignments of this length are shown whole. */
const ASSIGNED_SHOWN = 24;

function Member({ member }: { member: GroupMember }) {
  return (
    <li class="panel member">
      <header>
        <h3>{member.client_id}</h3>
        <span class="quiet">{member.client_host}</span>
        {member.instance_id && <Badge title="A static member: it may come back without a rebalance">{member.instance_id}</Badge>}
      </header>
      <p class="mono quiet member-id">{member.member_id}</p>
      <p class="assigned">
        {member.partitions.length === 0 && <span class="none">reads no partition</span>}
        {member.partitions.slice(0, ASSIGNED_SHOWN).map((each) => (
          <span key={`${each.topic}/${each.partition}`} class="chip">
            {each.topic} <b>{each.partition}</b>
          </span>
        ))}
        {member.partitions.length > ASSIGNED_SHOWN && (
          <span class="quiet">and {plural(member.partitions.length - ASSIGNED_SHOWN, "more", "more")}</span>
        )}
      </p>
    </li>
  );
}
