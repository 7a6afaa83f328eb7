"""Generates the page on Kafka compatibility from the table of APIs: `python -m logmq.protocols.kafka.compatibility`.

`REMARKS` has what the table cannot express. A test compares docs/reference/kafka-compatibility.md with the result.
"""

import sys
from collections.abc import Mapping
from typing import NamedTuple

from logmq.protocols.kafka.api import APIS, Api

REMARKS: Mapping[str, str] = {
    "produce": "`acks=1` and `acks=all` mean the same: the broker answers once the records are as durable as its"
    " setting [`sync`](guarantees.md#g1-acknowledged-messages-survive) promises. The broker refuses batches in the old"
    " formats (magic 0 and 1). See also [advertised versions](#advertised-versions) and [leaders](#leaders).",
    "fetch": "Also reads [plain topics](#plain-topics). A fetch session (KIP-227) ends when its connection closes."
    " See also [leaders](#leaders).",
    "list_offsets": "Finds the earliest offset, the latest offset, the first offset at or after a timestamp, or the"
    " offset with the largest timestamp.",
    "metadata": "If a requested topic is missing, the broker creates the topic, provided that the request allows that"
    " and the setting `auto_create_topics` is on.",
    "create_topics": "New topics have the format `batch`. The replication factor has no effect, but the broker refuses"
    " a factor greater than the number of brokers. Leave out replica assignments: a cluster refuses all assignments,"
    " and a single broker accepts only assignments to itself.",
    "delete_topics": "A request can name topics by name or by id.",
    "sasl_handshake": "The mechanisms are PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512. See also"
    " [advertised versions](#advertised-versions).",
    "sasl_authenticate": "A login does not expire, so a client never has to log in again on the same connection"
    " (KIP-368).",
    "describe_user_scram_credentials": "Lists the broker's users, who are the same for all protocols.",
    "alter_user_scram_credentials": "A credential must have 4,096 to 16,384 iterations. Adding a credential for a new"
    " name creates that user. Deleting a user's last credential deletes the user.",
    "create_partitions": "Leave out replica assignments, as for CreateTopics.",
    "join_group": "When the first member joins an empty group, the broker answers at once. But if other clients have"
    " also asked for the group's coordinator, the broker waits up to 0.5 s for those clients to join. To wait for a"
    " fixed time instead, set `group_initial_rebalance_delay_ms`.",
    "delete_records": "If the topic's `cleanup.policy` is `compact` without `delete`, the broker answers"
    " POLICY_VIOLATION.",
    "alter_replica_log_dirs": "A broker has only one data directory. A move to that directory succeeds and changes"
    " nothing.",
    "elect_leaders": "The broker answers ELECTION_NOT_NEEDED, because a partition's only replica is on its leader.",
    "alter_partition_reassignments": "Partitions cannot be moved with this API. The broker accepts only an assignment"
    " to the partition's current leader, which changes nothing.",
    "list_partition_reassignments": "The list is always empty.",
    "describe_quorum": "LogMQ has no quorum of controllers. The answer shows the broker with the lowest id as the"
    " leader, and 0 for all offsets.",
    "init_producer_id": "The broker refuses a transaction timeout longer than its setting"
    " `transaction_max_timeout_ms`.",
    "add_partitions_to_txn": "A client that sends Produce version 12 or later does not need this API, because Produce"
    " then adds the partitions to the transaction (KIP-890). Unlike in Kafka, versions 4 and 5 need the same rights as"
    " the earlier versions, instead of `cluster_action`.",
    "end_txn": "The broker answers once all partitions and groups of the transaction know the outcome.",
    "write_txn_markers": "Lets an administrator end a hanging transaction, as `kafka-transactions.sh abort` does."
    " LogMQ's brokers do not send this request to each other.",
    "txn_offset_commit": "From version 5 on, this request also adds the group to the transaction (KIP-890). See also"
    " [transactions with librdkafka](#transactions-with-librdkafka).",
    "list_transactions": "Lists only the transactions that this broker coordinates. A pattern for transactional ids"
    " has RE2 syntax, but cannot use `\\b` or Unicode classes.",
    "api_versions": "Java's client is also told the feature levels of Kafka 4.4: `metadata.version`, `group.version`,"
    " `share.version` and `transaction.version`."
    " Other clients are told no feature levels, because librdkafka before 2.1 cannot parse them.",
    "offset_for_leader_epoch": "Clients use leader epochs to notice that a broker has lost records. A single broker"
    " begins a new epoch when it starts. A cluster begins a new epoch only after a possible loss of data, not when a"
    " partition gets another leader.",
    "describe_acls": "If the setting `authentication` is off, the broker answers SECURITY_DISABLED. So do CreateAcls"
    " and DeleteAcls.",
    "create_acls": "`*` stands for all names, all users or all hosts. To match the beginning of a name, use a prefixed"
    " rule, because the broker refuses `*` as part of a name. Any other host must be an IP address.",
    "describe_configs": "Shows the settings of topics, of groups and of the broker.",
    "alter_configs": "Changes the settings of topics and groups. The broker's own settings change only with a restart.",
    "describe_client_quotas": "Only users have quotas. Client ids and IP addresses have none.",
    "alter_client_quotas": "Sets `producer_byte_rate` and `consumer_byte_rate` for a user, or as the default for all"
    " users.",
    "incremental_alter_configs": "Changes the settings of topics and groups, like AlterConfigs.",
    "describe_log_dirs": "Shows one directory, with the partitions that this broker leads. The size of a partition"
    " does not include its indexes.",
    "describe_cluster": "Any broker can change topics. The answer shows the broker with the lowest id as the"
    " controller.",
    "find_coordinator": "The coordinator of a group is the broker that leads the group's partition of"
    " `__consumer_offsets`. For a transactional id, the topic is `__transaction_state`.",
    "list_groups": "Lists only the groups that this broker coordinates.",
    "describe_producers": "Lists the producers that have written to the partition within `producer_id_expiration_ms`,"
    " or that have an open transaction there. A partition with more than 1,000 producers forgets some sooner: the"
    " producers whose last transaction ended more than an hour before the partition's latest transaction.",
    "consumer_group_heartbeat": "See [changing a group's protocol](#changing-a-groups-protocol). Unlike in Kafka, a"
    " subscription by pattern never matches an internal topic. To read an internal topic, subscribe to it by name.",
    "describe_topic_partitions": "An answer has up to 2,000 partitions, and a cursor with which the client gets the"
    " rest.",
    "share_group_heartbeat": "See [share groups](#share-groups). If the group has no queue for a subscribed topic yet,"
    " the broker creates the queue, provided that the client may read the topic.",
    "share_fetch": "A session can have up to 10,000 partitions. An answer has up to 10,000 records or 8 MiB.",
    "share_acknowledge": "The broker answers once the acknowledgements are durable. A request can acknowledge up to"
    " 100,000 offsets.",
    "describe_share_group_offsets": "The lag of a partition is the number of its unfinished jobs, including delayed"
    " jobs.",
    "alter_share_group_offsets": "The group must have no members. For an offset beyond the end of the partition, the"
    " broker answers OFFSET_OUT_OF_RANGE.",
    "delete_share_group_offsets": "The group must have no members. Deletes the group's queue for each topic that the"
    " request names.",
}
"""Remarks on APIs, by their names in the table."""

_HEAD = """\
# Kafka compatibility

Any Kafka client can use the broker with `bootstrap.servers=localhost:8080`. A client asks the broker which versions
of each API it supports, and uses the newest version that both know. LogMQ's newest versions are those of Kafka 4.4. A
single broker has the id 0, unless you set `node_id`.

If a client sends a request for an API or a version that is not in the table below, the broker answers
UNSUPPORTED_VERSION, and the connection stays open. The broker closes the connection if a request cannot be parsed, is
larger than `kafka_request_size_max_bytes` (100 MiB), or has more than 250,000 items, such as topics and partitions.
Other connections are not affected.

## APIs

If the broker requires authentication, a client needs the listed [rights](../running/security.md#access-rules) for
every topic, group or other resource that its request names.

| API | Key | Versions | Rights | Remarks |
| --- | --- | --- | --- | --- |
"""

NOT_SPOKEN: Mapping[str, tuple[str, ...]] = {
    "delegation tokens": (
        "CreateDelegationToken",
        "RenewDelegationToken",
        "ExpireDelegationToken",
        "DescribeDelegationToken",
    ),
    "client metrics": ("GetTelemetrySubscriptions", "PushTelemetry"),
}
"""The APIs that the broker does not support, by subject."""

_DIFFERENCES = """
## Differences from Kafka

Tests send the same requests for producing, transactions, groups and share groups to LogMQ and to Apache Kafka 4.4, and
compare the answers. In the following situations, LogMQ answers differently on purpose. Most of these situations arise
only when a request is lost, delayed or repeated.

| situation | Kafka | LogMQ |
| --- | --- | --- |
"""


class Difference(NamedTuple):
    """A situation in which the broker deliberately answers differently from Kafka."""

    situation: str
    kafka: str
    logmq: str


DIFFERENCES: Mapping[str, Difference] = {
    "fenced_init": Difference(
        "A transaction is open, and an InitProducerId request arrives that has an outdated producer epoch for the same"
        " transactional id.",
        "Aborts the open transaction, and then refuses the request.",
        "Refuses the request, and leaves the transaction open.",
    ),
    "late_init": Difference(
        "A producer has got a new producer epoch from InitProducerId, and has run a transaction with that epoch. Then a"
        " delayed copy of the InitProducerId request arrives.",
        "Repeats its first answer.",
        "Answers PRODUCER_FENCED to the copy.",
    ),
    "unbegun_abort": Difference(
        "The first AddPartitionsToTxn request of a transaction is lost, as in a failover, so the broker has no open"
        " transaction. The client, librdkafka 2 or later, then aborts the transaction.",
        "Answers INVALID_TXN_STATE, which is fatal for the producer.",
        "Confirms the abort, so the producer can continue.",
    ),
    "first_sequence": Difference(
        "The first batch that a partition gets from an idempotent producer has a sequence number above 0. This batch"
        " may have overtaken an earlier batch that was refused.",
        "Stores the batch. For a transactional producer with KIP-890, answers OUT_OF_ORDER_SEQUENCE_NUMBER instead.",
        "Answers NOT_ENOUGH_REPLICAS once, which makes the client send its batches again in order. Stores the batch"
        " when it arrives again.",
    ),
    "after_late_batch": Difference(
        "The broker has refused a batch, because the batch's partition was not part of an open transaction. The"
        " producer then sends a valid batch to that partition.",
        "May refuse the valid batch too, with OUT_OF_ORDER_SEQUENCE_NUMBER.",
        "Stores the valid batch.",
    ),
    "added_partitions": Difference(
        "You add partitions to a topic for which a group has committed offsets.",
        "The group has no offsets for the new partitions, so a consumer with `auto.offset.reset=latest` can skip their"
        " first messages.",
        "Commits the offset 0 for the group in each new partition, so consumers skip nothing.",
    ),
    "superseded_offset": Difference(
        "An open transaction has a pending offset for a group. An OffsetCommit outside the transaction then commits"
        " another offset for the same partition, and a consumer sends OffsetFetch with `require_stable`.",
        "Answers UNSTABLE_OFFSET_COMMIT until the transaction ends, and then the offset from OffsetCommit.",
        "Answers the offset from OffsetCommit at once.",
    ),
    "unknown_group": Difference(
        "A request names a group that has no members and no committed offsets.",
        "If the group had offsets in a transaction that was aborted, the group still exists. Otherwise a client that"
        " claims to be a member usually gets GROUP_ID_NOT_FOUND.",
        "The group does not exist in either case. A client that claims to be a member usually gets UNKNOWN_MEMBER_ID"
        " or ILLEGAL_GENERATION, and joins again.",
    ),
    "epoch_before_rejoin": Difference(
        "A member of a consumer group (KIP-848) joins the group again, and then sends a request with the member epoch"
        " that it had before.",
        "May accept the request.",
        "Refuses the request.",
    ),
    "former_member": Difference(
        "A single broker has lost a group, as in a restore, and has told a client that it is no longer a member. The"
        " client then commits its position without a member id, as aiokafka does (OffsetCommit up to version 8).",
        "Accepts the commit.",
        "Answers UNKNOWN_MEMBER_ID to such commits on that connection for 30 seconds. The position may count messages"
        " that were lost, so committing it could make the group skip new messages.",
    ),
    "producer_ids": Difference(
        "A producer asks for a producer id.",
        "Producer ids count up from 0.",
        "Producer ids are large numbers that are derived from the clock, so that no id is used again after a restore.",
    ),
    "epoch_after_restart": Difference(
        "A single broker has restarted. A transactional id from before the restart then needs its next producer epoch.",
        "Keeps the producer id, and raises the epoch.",
        "Gives out a new producer id, once. The data directory may be a restored copy, in which case the next epoch may"
        " have been given out already.",
    ),
    "share_isolation": Difference(
        "A share group has no `share.isolation.level` of its own.",
        "Hands out the records of open and aborted transactions too.",
        "Hands out only committed records. For Kafka's behaviour, set `read_uncommitted`.",
    ),
    "share_dead_letters": Difference(
        "A record is rejected or has used all its deliveries, and its share group names no dead-letter topic.",
        "Discards the record.",
        "Keeps the record as a failed job, in an automatic dead-letter topic. To discard such records, set"
        " `errors.deadletterqueue.topic.name` to `none`.",
    ),
    "share_late_ack": Difference(
        "A share consumer acknowledges a record that is already finished, or a record beyond the last record that was"
        " handed out.",
        "Accepts the acknowledgement of a finished record if all earlier records are finished too. Answers"
        " INVALID_REQUEST for a record that was never handed out.",
        "Answers INVALID_RECORD_STATE in both cases. The error message says which case applies.",
    ),
    "share_partial_ack": Difference(
        "In one request, a share consumer accepts some records of a partition and releases other records. The consumer"
        " does not hold the locks of all these records.",
        "Answers INVALID_RECORD_STATE, and applies none of the acknowledgements.",
        "Answers INVALID_RECORD_STATE, but judges each type of acknowledgement separately. For example, if the consumer"
        " holds all the records that it accepts, those records are finished.",
    ),
    "share_start_offset": Difference(
        "A client asks for a share group's start offset with DescribeShareGroupOffsets.",
        "May answer an offset before the oldest unfinished record, or -1 before the first acknowledgement.",
        "Answers the offset of the oldest unfinished record.",
    ),
}
"""The tests that compare the broker with Kafka accept only these differences."""

_SHARE_GROUPS = """
## Share groups

In LogMQ, a share group (KIP-932) has a [queue](jobs.md) for each of its topics, and each record is a job. Share
consumers can work on the same queue as workers that use LogMQ's other protocols. The tests use Java's
`KafkaShareConsumer`, confluent-kafka's `ShareConsumer`, franz-go and Kafka's tools for share groups.

As long as only Kafka clients have used a group, the group has Kafka's default settings, except that it reads only
committed records and keeps dead letters. So a new group starts at the
end of its topics, and skips the existing records. To process those records too, change `share.auto.offset.reset`
before the first consumer joins:

```sh
kafka-configs.sh --bootstrap-server localhost:8080 --alter --group mailers \\
    --add-config share.auto.offset.reset=earliest
kafka-console-share-consumer.sh --bootstrap-server localhost:8080 --group mailers --topic emails
```

You can set all [settings of queues](jobs.md#settings) in this way. Once a worker of another protocol takes jobs in the
group, the group changes to LogMQ's defaults, which that list also shows. Delays, back-off, ordering by key and
deduplication apply to share consumers too.

In these situations, share groups differ from Kafka's on purpose:

| situation | Kafka | LogMQ |
| --- | --- | --- |
| One record takes a long time to process. | Stops handing out the partition's records once 2,000 later records have been handed out. | Keeps handing out records. The limit `share.partition.max.record.locks` counts only the records that are locked at the moment. |
| A group has several members. | Spreads the partitions over the members. | Assigns every member all partitions of the topics to which that member subscribes. |
| The group's coordinator restarts or fails over. | Restores the group's members. | Answers each member's next heartbeat with UNKNOWN_MEMBER_ID, and the member joins again by itself. |
| A consumer has `share.acquire.mode=batch_optimized`. | May return more than `max.poll.records` records. | Never returns more than `max.poll.records`, as with the mode `record_limit`. |
| A consumer sets `fetch.min.bytes`. | Waits for that many bytes. | Ignores the setting, and answers as soon as one record is ready. |
| A request reaches a broker that does not lead the partition. | Answers NOT_LEADER_OR_FOLLOWER. | Serves the request, so that no acknowledgement is lost when the leader changes. |
| You choose a group's limits. | Allows locks of 15 to 60 seconds, 2 to 10 deliveries, and 200 members. | Allows locks of 100 ms to 7 days, 1 to 10,000 deliveries, and 10,000 members. |
| A record's retention ends before the group has finished the record. | Deletes the record. | [Keeps the record](jobs.md#retention) until the group has finished it. Delete groups that you no longer use, or their topics keep growing. |
| You name a dead-letter topic (KIP-1191). | The topic needs the prefix `dlq.` and the setting `errors.deadletterqueue.group.enable`. | The topic can be any topic that is not internal. With access rules, you need the rights to write to that topic and to read the group's topics. |
| A failed record is written to the dead-letter topic. | Copies the key and the value only if you set `errors.deadletterqueue.copy.record.enable`, and never copies the headers. | Copies the key, the value and the headers, unless you set `errors.deadletterqueue.copy.record.enable` to `false`. |
"""  # noqa: E501 - a table row cannot be wrapped

_OFFSETS = """
## Committed offsets

Monitoring tools such as Burrow and kminion read the topic `__consumer_offsets`. When a Kafka client fetches that topic,
the broker translates its records into Kafka's format. The client gets the committed offsets, the members of classic
groups, and the deletions of both, but not the members of groups that use KIP-848. The other protocols show the records
as they are stored, as [lines of JSON](formats.md#committed-offsets).
"""

_PLAIN = """
## Plain topics

In a [plain topic](../start/concepts.md#the-two-formats), offsets count bytes instead of records. Kafka clients can read
and write such a topic, but they see gaps between the offsets, as in a compacted topic. To avoid all of the following
special cases, use a `batch` topic, which is what Kafka clients create.

| subject | in a plain topic |
| --- | --- |
"""

PLAIN: Mapping[str, str] = {
    "a record's offset": "Kafka clients continue at the last record's offset plus one. So they see each record at the"
    " position of its last byte in the log, whereas the text protocol and HTTP show the position of its first byte. A"
    " fetch from any position within a record returns that record.",
    "counting back from the end": "The count is in bytes. For example, `kcat -o -100` returns the records that end in"
    " the last 100 bytes, which always include the last record.",
    "lag": "A consumer group's lag is in bytes, and is 0 once the group has read everything. A share group's lag is in"
    " records.",
    "delivery reports": "If a batch has one record, the producer is told that record's offset. If a batch has several"
    " records, the producer is told a negative offset, which means unknown. Otherwise the client would number the"
    " records consecutively, and report wrong offsets.",
    "timestamps": "The broker does not store a producer's timestamps. Consumers get the time at which the broker stored"
    " the record. A single broker notes that time only about every 16 KiB and at each checkpoint, so a record's"
    " timestamp can be up to a minute too late (`checkpoint_interval_ms`). In a cluster, about 1 MiB of consecutive"
    " records can share the time of the last of these records.",
    "keys, headers and null values": "A plain topic stores only values. The broker answers INVALID_RECORD if a record"
    " has a key, headers or a null value.",
}
"""What is special about plain topics."""

_NEXT = """
APIs that are not in the table are not supported. They include the APIs for:

{missing}

### Advertised versions

The broker advertises Produce and SaslHandshake from version 0 on, although it refuses the versions below those in the
table. Old releases of librdkafka look for version 0 in that list, but then send a newer version. Without Produce 0,
librdkafka before 2.9 would not compress its batches, and without SaslHandshake 0, old releases would not log in.

### Leaders

In a cluster, a client may send Produce or Fetch to a broker that does not lead the partition. The broker then answers
NOT_LEADER_OR_FOLLOWER. From Produce version 10 and Fetch version 16 on, the answer also names the current leader
(KIP-951). librdkafka goes straight to that leader. Java's client ignores the hint, and finds the leader with a Metadata
request.

### Transactions with librdkafka

If the broker restarts while a producer that is based on librdkafka uses transactions, the producer can wait forever to
add offsets to a transaction. This is [a bug in librdkafka](https://github.com/confluentinc/librdkafka/issues/5511),
which version 2.16 has. To avoid the bug, set `metadata.recovery.strategy=none` in the producer.

### Changing a group's protocol

Consumers can use either the classic protocol for groups (JoinGroup) or the newer protocol of KIP-848
(ConsumerGroupHeartbeat). When a consumer of the newer protocol joins a classic group, the broker converts the group,
and keeps its members. If the classic group is rebalancing just then, the new consumer has to retry until the group is
stable.

A converted group accepts members of both protocols, and becomes a classic group again only after all members have left.
So you can replace your consumers one at a time, to move to the newer protocol or to move back.

## Topic settings

[These topic settings](settings.md#topics) take effect. The broker also accepts the other topic settings of Kafka 4, but
only [checks, stores and shows them](settings.md#kept-for-kafka-clients).
"""


def page() -> str:
    """The text of the page."""
    rows = [_row(api) for api in APIS.values()]
    missing = [f"- {about}: {', '.join(names)}" for about, names in NOT_SPOKEN.items()]
    return (
        _HEAD
        + "".join(rows)
        + _NEXT.format(missing="\n".join(missing))
        + _DIFFERENCES
        + "".join([f"| {' | '.join(difference)} |\n" for difference in DIFFERENCES.values()])
        + _SHARE_GROUPS
        + _OFFSETS
        + _PLAIN
        + "".join([f"| {about} | {remark} |\n" for about, remark in PLAIN.items()])
    )


def _row(api: Api) -> str:
    cells = [
        api.title,
        str(api.key),
        _versions(api.min_version, api.max_version),
        _rights(api),
        REMARKS.get(api.name, "-"),
    ]
    return f"| {' | '.join(cells)} |\n"


def _rights(api: Api) -> str:
    required = ", ".join([f"`{right}`" for right in api.rights.required])
    return "; ".join(filter(None, [required, api.rights.remark])) or "-"


def _versions(first: int, last: int) -> str:
    return str(first) if first == last else f"{first}-{last}"


if __name__ == "__main__":
    sys.stdout.write(page())
