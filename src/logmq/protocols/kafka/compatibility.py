"""Generates the page on Kafka compatibility from the table of APIs: `python -m logmq.protocols.kafka.compatibility`.

`REMARKS` has what the table cannot express. A test compares docs/reference/kafka-compatibility.md with the result.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import NamedTuple

from logmq.protocols.kafka.api import APIS, Api

REMARKS: Mapping[str, str] = {
    "produce": "`acks=1` and `acks=all` both wait for the durability set by `sync`;"
    " batches in the old formats (magic 0 and 1) are rejected; advertised"
    " from version 0 on, because librdkafka before 2.9 requires it for compression; in a cluster, the answer names"
    " the partition's leader from version 10 on, which librdkafka uses and the Java client ignores",
    "fetch": "also for [plain topics](#plain-topics); a fetch can have a session (KIP-227), which ends with its"
    " connection; in a cluster, names the leader as Produce does, from version 16 on",
    "list_offsets": "the earliest or latest offset, or an offset by timestamp or by the largest timestamp",
    "metadata": "creates requested topics if `auto_create_topics` is on",
    "create_topics": "creates batch topics; a replication factor up to the number of brokers is accepted and ignored;"
    " replica assignments are accepted only on a single broker, and must name it",
    "delete_topics": "by name and by id",
    "sasl_handshake": "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512; advertised from version 0 on, because old librdkafka"
    " requires it",
    "sasl_authenticate": "sessions do not expire (KIP-368)",
    "describe_user_scram_credentials": "the same users log in over all protocols",
    "alter_user_scram_credentials": "4,096 to 16,384 iterations; the first credential creates the user, and deleting"
    " the last one deletes it",
    "create_partitions": "replica assignments are treated as in CreateTopics",
    "join_group": "a lone member is answered at once; a new group waits up to 0.5 s for clients that have asked for its"
    " coordinator",
    "delete_records": "rejected if `cleanup.policy` is `compact` without `delete`",
    "alter_replica_log_dirs": "a broker has one data directory; a move to that directory succeeds and does nothing",
    "elect_leaders": "answers ELECTION_NOT_NEEDED, because a partition always has its preferred leader",
    "alter_partition_reassignments": "a partition can only be assigned to its leader",
    "list_partition_reassignments": "always returns an empty list",
    "describe_quorum": "the first broker is shown as the leader; offsets are 0",
    "init_producer_id": "the transaction timeout can be at most `transaction_max_timeout_ms`",
    "add_partitions_to_txn": "for old clients; Produce adds partitions from version 12 on (KIP-890). Versions 4 and"
    " 5 need the same rights, not `cluster_action`",
    "end_txn": "answered when all partitions and groups know the outcome",
    "write_txn_markers": "for administrators, to end hanging transactions; the broker itself does not use it",
    "txn_offset_commit": "adds the group from version 5 on (KIP-890); after a restart of the broker, current librdkafka"
    " can hang ([#5511](https://github.com/confluentinc/librdkafka/issues/5511)), but not with"
    " `metadata.recovery.strategy=none`",
    "list_transactions": "the transactions that this broker coordinates; patterns use RE2 syntax, without `\\b` and"
    " Unicode classes",
    "api_versions": "the Java client also gets the features of Kafka 4.4: `metadata.version`, `group.version`,"
    " `share.version` and `transaction.version`. LogMQ's Python API gets [LogMQ's own](http.md#features) instead",
    "offset_for_leader_epoch": "each start of a single broker opens an epoch; in a cluster, only a loss of data",
    "describe_acls": "SECURITY_DISABLED if `authentication` is off",
    "create_acls": "`*` matches all names or all users, never part of a name; hosts must be IP addresses",
    "describe_configs": "topics, groups and the broker; the broker's settings are read-only",
    "alter_configs": "topics and groups",
    "describe_client_quotas": "quotas of users",
    "alter_client_quotas": "`producer_byte_rate` and `consumer_byte_rate` of users",
    "incremental_alter_configs": "topics and groups",
    "describe_log_dirs": "one directory; sizes of partitions without their indexes",
    "describe_cluster": "all brokers; any of them can change topics, and the first is shown as the controller",
    "find_coordinator": "the leader of the partition of `__consumer_offsets` or `__transaction_state`",
    "list_groups": "the groups whose coordinator is this broker",
    "describe_producers": "producers active within `producer_id_expiration_ms`, unless there are over 1,000",
    "consumer_group_heartbeat": "a stable classic group becomes a consumer group (KIP-848) when a member"
    " joins with this"
    " protocol, and"
    " changes back only when it is empty; members of both protocols can share it, so processes can be replaced one by"
    " one, in either direction. Unlike in Kafka, a pattern never matches internal topics; subscribe to those by name",
    "describe_topic_partitions": "up to 2,000 partitions per answer",
    "share_group_heartbeat": "see [share groups](#share-groups); creates the queues for the topics that the client may"
    " read",
    "share_fetch": "up to 10,000 partitions in a session, and 10,000 records or 8 MiB in an answer",
    "share_acknowledge": "answered when the acknowledgements are durable; up to 100,000 offsets in a request",
    "describe_share_group_offsets": "the lag is the number of unfinished jobs, including delayed ones",
    "alter_share_group_offsets": "an offset beyond the end of the partition gets OFFSET_OUT_OF_RANGE",
    "delete_share_group_offsets": "deletes the group's queue for each topic",
}
"""Remarks on APIs, by their names in the table."""

_HEAD = """\
# Kafka compatibility

Any Kafka client can use the broker with `bootstrap.servers=localhost:8080`. Clients ask for the supported APIs and
versions, and choose the newest that they know; the newest here are those of Kafka 4.4. A single broker has the id 0,
or the one in the setting `node_id`.

A request for another API or version gets UNSUPPORTED_VERSION, and the connection stays open. A request that cannot be
parsed, or that has more than 250,000 items (such as topics and partitions), closes its connection. Other connections
are not affected.

## APIs

If the broker requires authentication, a client needs these
[rights](../running/security.md#access-rules) for every resource
that it names.

| API | Key | Versions | Right | Remarks |
| --- | --- | --- | --- | --- |
"""

NOT_SPOKEN: Mapping[str, tuple[str, ...]] = {
    "delegation tokens": ("CreateDelegationToken", "RenewDelegationToken", "DescribeDelegationToken"),
    "client metrics": ("GetTelemetrySubscriptions", "PushTelemetry"),
}
"""The APIs that the broker does not support, by subject."""

_DIFFERENCES = """
## Differences from Kafka

Tests send the same produce, transaction, group and share group requests to LogMQ and to Apache Kafka 4.4, and compare
the answers. These differences are deliberate.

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
        "InitProducerId with an old producer epoch arrives while a transaction is open",
        "refuses it, but aborts the transaction first",
        "refuses it and leaves the transaction open",
    ),
    "late_init": Difference(
        "a copy of an InitProducerId request arrives after its producer has run a transaction with the new"
        " producer epoch",
        "repeats the answer",
        "PRODUCER_FENCED",
    ),
    "unbegun_abort": Difference(
        "librdkafka 2 aborts a transaction whose first AddPartitionsToTxn was lost, as in a failover",
        "INVALID_TXN_STATE, which is fatal for the producer",
        "confirms the abort",
    ),
    "first_sequence": Difference(
        "a producer's first batch in a partition has a sequence number above 0",
        "stores it; with transaction version 2, OUT_OF_ORDER_SEQUENCE_NUMBER",
        "NOT_ENOUGH_REPLICAS, and stores it when the client retries, so that it cannot overtake an earlier batch",
    ),
    "after_late_batch": Difference(
        "a batch was refused because its partition was not in a transaction, and a later batch is correct",
        "may refuse that one too, with OUT_OF_ORDER_SEQUENCE_NUMBER",
        "stores it",
    ),
    "added_partitions": Difference(
        "partitions are added to a topic in which a group has committed offsets",
        "has no offsets for the new partitions, so `auto.offset.reset=latest` skips their first messages",
        "commits the offset 0 in them",
    ),
    "superseded_offset": Difference(
        "OffsetCommit overwrites an offset that is pending in a transaction",
        "OffsetFetch answers UNSTABLE_OFFSET_COMMIT until the transaction ends, then the later offset",
        "answers the later offset at once",
    ),
    "unknown_group": Difference(
        "a request names a group without members",
        "keeps an empty group even if its only offsets were aborted; members of an unknown group get"
        " GROUP_ID_NOT_FOUND",
        "such a group does not exist; members mostly get UNKNOWN_MEMBER_ID or ILLEGAL_GENERATION, and join again",
    ),
    "epoch_before_rejoin": Difference(
        "a member of a consumer group joins again, then sends a request with its member epoch from before",
        "may accept it",
        "refuses it",
    ),
    "former_member": Difference(
        "a single broker has lost a group, as in a restore, and has told a member so. That client then commits"
        " without a member id (OffsetCommit up to version 8)",
        "accepts it",
        "UNKNOWN_MEMBER_ID for 30 seconds on that connection, as the offset may refer to lost messages",
    ),
    "producer_ids": Difference(
        "a producer gets its id",
        "ids count up from 0",
        "ids are large numbers derived from the clock, so that none is reused after a restore",
    ),
    "epoch_after_restart": Difference(
        "a transactional id needs a new producer epoch for the first time after a single broker has restarted",
        "the same producer id with the next epoch",
        "a new producer id, because the data directory may be a restored copy",
    ),
    "share_late_ack": Difference(
        "a share consumer acknowledges a record that is finished, or one beyond those that were handed out",
        "accepts the first if all earlier records are finished too; INVALID_REQUEST for the second",
        "INVALID_RECORD_STATE, with a message that says which it is",
    ),
    "share_partial_ack": Difference(
        "a request accepts some records of a partition and releases others, and holds only some of them",
        "INVALID_RECORD_STATE, and applies nothing",
        "INVALID_RECORD_STATE, but applies each type of acknowledgement whose records are all held",
    ),
    "share_start_offset": Difference(
        "DescribeShareGroupOffsets asks for a start offset",
        "may answer an earlier one, or -1 before the first acknowledgement",
        "answers the offset of the oldest unfinished record",
    ),
}
"""The tests that compare the broker with Kafka accept only these differences."""

_SHARE_GROUPS = """
## Share groups

A share group (KIP-932) works on LogMQ's [queues](jobs.md), which it can share with workers of the other protocols.
Java's `KafkaShareConsumer`, confluent-kafka's `ShareConsumer`, franz-go and Kafka's share tools are tested. A group that
only Kafka clients have used has Kafka's defaults, so it starts at the end of its topics unless you change that first:

```sh
kafka-configs.sh --bootstrap-server localhost:8080 --alter --group mailers \\
    --add-config share.auto.offset.reset=earliest
kafka-console-share-consumer.sh --bootstrap-server localhost:8080 --group mailers --topic emails
```

All [settings of queues](jobs.md#settings) can be set in this way. Delays, back-off, ordering by key and deduplication
apply to share consumers too. These differences from Kafka are deliberate:

| | Kafka | LogMQ |
| --- | --- | --- |
| a record that takes long | stops its partition once 2,000 later records have been handed out | holds up no other; `share.partition.max.record.locks` counts only locked records |
| assignment | spreads the partitions over the members | every member gets all partitions of its topics |
| members after a restart or a failover | are restored | get UNKNOWN_MEMBER_ID, and join again |
| `share.acquire.mode=batch_optimized` | may return more than `max.poll.records` | never returns more, like `record_limit` |
| `fetch.min.bytes` | waits for that many bytes | answers as soon as one record is ready |
| a request to a broker that is not the partition's leader | NOT_LEADER_OR_FOLLOWER | is served |
| bounds | locks of 15 to 60 seconds, 2 to 10 deliveries, 200 members | locks of 100 ms to 7 days, 1 to 10,000 deliveries, 10,000 members |
| retention | deletes records that have not been delivered | [waits for the group](jobs.md#retention) |
| the dead-letter topic (KIP-1191) | needs the prefix `dlq.` and `errors.deadletterqueue.group.enable` | can be any topic that the user who sets it may write to, if that user may read the group's topics |
| a dead letter | has the key and the value only with `errors.deadletterqueue.copy.record.enable`, and never the headers | is a copy of the whole record, unless that setting is `false` |
"""  # noqa: E501 - a table row cannot be wrapped

_OFFSETS = """
## Committed offsets

Fetch returns the records of `__consumer_offsets` in Kafka's format, for tools such as Burrow and kminion: committed
offsets, the members of classic groups, and deletions. Other protocols show the stored
[lines of JSON](formats.md#committed-offsets).
"""

_PLAIN = """
## Plain topics

The offsets of a [plain topic](../start/concepts.md#the-two-formats) are byte positions,
so Kafka clients see gaps between
them, as in a compacted topic.

| | in a plain topic |
| --- | --- |
"""

PLAIN: Mapping[str, str] = {
    "a record's offset": "the position of its last byte in the log, so that this offset plus one is the next record."
    " The text protocol and HTTP show the position of the first byte. A fetch from any offset in between"
    " returns the record",
    "`kcat -o -100`": "the records in the last 100 bytes, and always the last record",
    "lag": "in bytes; 0 at the end. For a share group, in records",
    "delivery reports": "contain an offset only if the record was sent alone. Clients would number the"
    " records of a batch"
    " consecutively, which is wrong here, so they get a negative offset, which means unknown",
    "timestamps": "the time of the commit. Times are stored about every 16 KiB and every minute, so an older record can"
    " seem up to a minute younger than it is. In a cluster, up to 512 KiB share a time",
    "keys, headers, null values": "refused with INVALID_RECORD",
}
"""What is special about plain topics."""

_NEXT = """
These APIs are not supported:

{missing}

## Topic settings

[These settings](settings.md#topics) take effect. The other topic settings of Kafka 4 are only
[checked, stored and shown](settings.md#kept-for-kafka-clients).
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
