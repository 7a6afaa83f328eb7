"""The table of supported Kafka APIs: their versions, their handlers, the rights they need and what is audited.

ApiVersions advertises exactly this table, and docs/reference/kafka-compatibility.md is generated from it. A handler's
module is imported when the first request for one of its APIs arrives.
"""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct

from logmq.protocols.rights import Rights, needs
from logmq.wire.conditions import APPEND_IF
from logmq.wire.fencing import GET_FENCING_TOKENS
from logmq.wire.job_lookups import LOOK_UP_JOB
from logmq.wire.job_messages import ACKNOWLEDGE_JOBS, STREAM_JOBS, TAKE_JOBS
from logmq.wire.key_messages import LOOK_UP_KEY, WATCH_KEYS
from logmq.wire.protocol import PREVIOUS_PROTOCOL, PROTOCOL
from logmq.wire.topic_versions import GET_TOPIC_VERSION

# The keys of the APIs that code outside the table treats specially.
PRODUCE = 0
FETCH = 1
METADATA = 3
OFFSET_COMMIT = 8
JOIN_GROUP = 11
SYNC_GROUP = 14
SASL_HANDSHAKE = 17
API_VERSIONS = 18
SASL_AUTHENTICATE = 36
SHARE_FETCH = 78
SHARE_ACKNOWLEDGE = 79


class Audited(NamedTuple):
    """What the audit log says of an API: the action, and where the response tells what was done."""

    action: str
    items: str | None
    """The list in the response; None if the response is the only item. An item may have an `action` of its own."""
    target: str
    """The field of its items that names the target."""


class Api(Struct, frozen=True):
    """An API and the versions of it that the broker speaks."""

    key: int
    name: str
    """The name of its schema in kio."""
    min_version: int
    max_version: int
    flexible_since: int
    """The first version whose headers end with tagged fields."""
    handler: str
    """The function that handles it, as `module.function` in the package `handlers`."""
    rights: Rights
    """What the client needs for each item in the request. Without any, every client may send it, and lists leave out
    what the client may not describe. Handlers check the rights, since each API reports errors in its own form.

    Source: "Protocols" in Kafka's documentation on authorization; KIP-679 for idempotent producers.
    """
    audited: Audited | None = None

    @property
    def title(self) -> str:
        """The name as Kafka writes it: `create_topics` is CreateTopics."""
        return self.name.title().replace("_", "")


_TABLE = (
    Api(PRODUCE, "produce", 3, 13, 9, "produce.handle_frame",
        needs("write topic", remark="also `create` for a new topic, and `write transactional_id` in a transaction")),
    Api(FETCH, "fetch", 4, 18, 12, "fetch.handle_frame", needs("read topic")),
    Api(2, "list_offsets", 1, 11, 6, "log_offsets.list_offsets", needs("describe topic")),
    Api(METADATA, "metadata", 0, 13, 9, "metadata.handle_frame",
        needs("describe topic", remark="also `create` to create the topic")),
    Api(8, "offset_commit", 2, 10, 8, "group_offsets.offset_commit", needs("read group", "read topic")),
    Api(9, "offset_fetch", 1, 10, 6, "group_offsets.offset_fetch", needs("describe group", "describe topic")),
    Api(10, "find_coordinator", 0, 6, 3, "find_coordinator.handle",
        needs("describe group", remark="for a transactional id, `describe transactional_id` instead")),
    Api(JOIN_GROUP, "join_group", 0, 9, 6, "classic_groups.join_group_frame", needs("read group")),
    Api(12, "heartbeat", 0, 4, 4, "classic_groups.heartbeat", needs("read group")),
    Api(13, "leave_group", 0, 5, 4, "classic_groups.leave_group", needs("read group")),
    Api(SYNC_GROUP, "sync_group", 0, 5, 4, "classic_groups.sync_group", needs("read group")),
    Api(15, "describe_groups", 0, 6, 5, "group_admin.describe_groups", needs("describe group")),
    Api(16, "list_groups", 0, 5, 3, "group_admin.list_groups",
        needs(remark="lists the groups that the client may `describe`, or all groups with `describe cluster`")),
    Api(SASL_HANDSHAKE, "sasl_handshake", 1, 1, 2, "handshake.sasl_handshake", needs()),
    Api(API_VERSIONS, "api_versions", 0, 5, 3, "handshake.api_versions_frame", needs()),
    Api(19, "create_topics", 2, 7, 5, "topics.create_topics", needs("create topic", "describe_configs topic",
        remark="`create cluster` can replace the first right, and the second is needed only to get the settings back"),
        Audited("topic.create", "topics", "name")),
    Api(20, "delete_topics", 1, 6, 4, "topics.delete_topics",
        needs("delete topic"), Audited("topic.delete", "responses", "name")),
    Api(21, "delete_records", 0, 2, 2, "topics.delete_records",
        needs("delete topic"), Audited("records.delete", "topics", "name")),
    Api(22, "init_producer_id", 0, 5, 2, "transactions.init_producer_id",
        needs("idempotent_write cluster", remark="`write` on any topic is enough too. A producer with a transactional"
            " id needs `write transactional_id` instead")),
    Api(23, "offset_for_leader_epoch", 2, 4, 4, "log_offsets.offset_for_leader_epoch", needs("describe topic")),
    Api(24, "add_partitions_to_txn", 0, 5, 3, "transactions.add_partitions_to_txn",
        needs("write transactional_id", "write topic")),
    Api(25, "add_offsets_to_txn", 0, 4, 3, "transactions.add_offsets_to_txn",
        needs("write transactional_id", "read group")),
    Api(26, "end_txn", 0, 5, 3, "transactions.end_txn", needs("write transactional_id")),
    Api(27, "write_txn_markers", 1, 2, 1, "transaction_admin.write_txn_markers",
        needs("alter cluster"), Audited("transaction.end", "markers", "producer_id")),
    Api(28, "txn_offset_commit", 0, 6, 3, "group_offsets.txn_offset_commit",
        needs("write transactional_id", "read group", "read topic")),
    Api(29, "describe_acls", 1, 3, 2, "acls.describe_acls", needs("describe cluster")),
    Api(30, "create_acls", 1, 3, 2, "acls.create_acls",
        needs("alter cluster"), Audited("acl.change", "results", "rule")),
    Api(31, "delete_acls", 1, 3, 2, "acls.delete_acls",
        needs("alter cluster"), Audited("acl.change", "filter_results", "matching_acls")),
    Api(32, "describe_configs", 1, 4, 4, "settings.describe_configs",
        needs("describe_configs topic", remark="for a group or the broker, that right on the `group` or `cluster`")),
    Api(33, "alter_configs", 0, 2, 2, "settings.alter_configs",
        needs("alter_configs topic", remark="for a group or the broker, that right on the `group` or `cluster`"),
        Audited("topic.alter", "responses", "resource_name")),
    Api(34, "alter_replica_log_dirs", 1, 2, 2, "replicas.alter_replica_log_dirs", needs("alter cluster")),
    Api(35, "describe_log_dirs", 1, 5, 2, "replicas.describe_log_dirs", needs("describe cluster")),
    Api(SASL_AUTHENTICATE, "sasl_authenticate", 0, 2, 2, "handshake.sasl_authenticate", needs()),
    Api(37, "create_partitions", 0, 3, 2, "topics.create_partitions",
        needs("alter topic"), Audited("topic.alter", "results", "name")),
    Api(42, "delete_groups", 0, 3, 2, "group_admin.delete_groups",
        needs("delete group"), Audited("group.delete", "results", "group_id")),
    Api(43, "elect_leaders", 0, 2, 2, "replicas.elect_leaders", needs("alter cluster")),
    Api(44, "incremental_alter_configs", 0, 1, 1, "settings.incremental_alter_configs",
        needs("alter_configs topic", remark="for a group or the broker, that right on the `group` or `cluster`"),
        Audited("topic.alter", "responses", "resource_name")),
    Api(45, "alter_partition_reassignments", 0, 1, 0, "replicas.alter_partition_reassignments", needs("alter cluster")),
    Api(46, "list_partition_reassignments", 0, 0, 0, "replicas.list_partition_reassignments",
        needs("describe cluster")),
    Api(47, "offset_delete", 0, 0, 1, "group_offsets.offset_delete",
        needs("delete group", "read topic"), Audited("offsets.delete", None, "group_id")),
    Api(48, "describe_client_quotas", 0, 1, 1, "client_quotas.describe_client_quotas",
        needs("describe_configs cluster")),
    Api(49, "alter_client_quotas", 0, 1, 1, "client_quotas.alter_client_quotas", needs("alter_configs cluster"),
        Audited("quota.alter", "entries", "entity")),
    Api(50, "describe_user_scram_credentials", 0, 0, 0, "users.describe_user_scram_credentials",
        needs("describe cluster")),
    Api(51, "alter_user_scram_credentials", 0, 0, 0, "users.alter_user_scram_credentials",
        needs("alter cluster"), Audited("user.alter", "results", "user")),
    Api(55, "describe_quorum", 0, 2, 0, "cluster.describe_quorum", needs("describe cluster")),
    Api(60, "describe_cluster", 0, 2, 0, "cluster.describe_cluster",
        needs(remark="none, but the answer lists the client's permitted operations only with `describe cluster`")),
    Api(61, "describe_producers", 0, 0, 0, "transaction_admin.describe_producers", needs("read topic")),
    Api(65, "describe_transactions", 0, 0, 0, "transaction_admin.describe_transactions",
        needs("describe transactional_id", remark="shows only the topics that the client may `describe`")),
    Api(66, "list_transactions", 0, 2, 0, "transaction_admin.list_transactions",
        needs(remark="lists the transactional ids that the client may `describe`")),
    Api(68, "consumer_group_heartbeat", 0, 1, 0, "consumer_group_heartbeat.handle_frame",
        needs("read group", "describe topic")),
    Api(69, "consumer_group_describe", 0, 1, 0, "group_admin.consumer_group_describe",
        needs("describe group", "describe topic")),
    Api(74, "list_config_resources", 0, 1, 0, "settings.list_config_resources", needs("describe_configs cluster")),
    Api(75, "describe_topic_partitions", 0, 0, 0, "cluster.describe_topic_partitions", needs("describe topic")),
    Api(76, "share_group_heartbeat", 1, 1, 0, "share_groups.heartbeat_frame", needs("read group", "describe topic")),
    Api(77, "share_group_describe", 1, 1, 0, "share_groups.describe", needs("describe group", "describe topic")),
    Api(SHARE_FETCH, "share_fetch", 1, 2, 0, "share_fetch.handle_frame", needs("read group", "read topic")),
    Api(79, "share_acknowledge", 1, 2, 0, "share_fetch.handle_frame", needs("read group", "read topic")),
    Api(90, "describe_share_group_offsets", 0, 1, 0, "share_offsets.describe_offsets",
        needs("describe group", "describe topic")),
    Api(91, "alter_share_group_offsets", 0, 0, 0, "share_offsets.alter_offsets",
        needs("read group", "read topic"), Audited("offsets.set", None, "group_id")),
    Api(92, "delete_share_group_offsets", 0, 0, 0, "share_offsets.delete_offsets",
        needs("delete group", "read topic"), Audited("queue.delete", None, "group_id")),
)  # fmt: skip

APIS: Mapping[int, Api] = {api.key: api for api in _TABLE}
"""By key."""

OWN_APIS: Mapping[int, Api] = {
    key: Api(key, name, PREVIOUS_PROTOCOL, PROTOCOL, PROTOCOL + 1, f"{module}.{name}_frame", rights)
    for key, module, name, rights in (
        (TAKE_JOBS, "jobs", "take_jobs", needs("read group", "read topic")),
        (ACKNOWLEDGE_JOBS, "jobs", "acknowledge_jobs", needs("read group", "read topic")),
        (STREAM_JOBS, "jobs", "stream_jobs", needs("read group", "read topic")),
        (LOOK_UP_KEY, "keys", "look_up_key", needs("read topic")),
        (LOOK_UP_JOB, "job_lookups", "look_up_job", needs("describe group", "read topic")),
        (WATCH_KEYS, "keys", "watch_keys", needs("read topic", remark="a job also needs `describe group`")),
        (APPEND_IF, "conditions", "append_if", needs("write topic", remark="and `read` for a condition on a key")),
        (GET_FENCING_TOKENS, "fencing", "get_fencing_tokens", needs("write topic")),
        (GET_TOPIC_VERSION, "topic_versions", "get_topic_version", needs("describe topic")),
    )
}
"""LogMQ's own requests for its Python API, which `wire/` describes. They are not advertised.

The version of a request is its client's protocol number. Clients before 0.15 send 0, and are refused.
"""
