"""What a Kafka cluster says about its topics, groups, users and settings. No call changes the cluster."""

import socket
import time
import warnings
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, NamedTuple

import confluent_kafka as kafka
from confluent_kafka import KafkaError, KafkaException, admin

from logmq.broker.migration.from_kafka.commits import Commit, CommitReader
from logmq.broker.migration.from_kafka.errors import SourceUnreachable, TemporaryRefusal
from logmq.broker.migration.from_kafka.properties import without_secrets
from logmq.errors import InvalidConfig, MigrationRefused
from logmq.model import OFFSETS_TOPIC, Bounds, TopicPartition

_TIMEOUT_S = 30.0
_CONNECT_TIMEOUT_S = 7.0
_POLL_S = 0.005
_GROUPS_AT_ONCE = 200
_LASTING_ERRORS = (
    KafkaError.CLUSTER_AUTHORIZATION_FAILED,
    KafkaError.GROUP_AUTHORIZATION_FAILED,
    KafkaError.TOPIC_AUTHORIZATION_FAILED,
    KafkaError.POLICY_VIOLATION,
    KafkaError.UNSUPPORTED_VERSION,
    KafkaError._UNSUPPORTED_FEATURE,
)
_NO_TOPIC_ID = "A" * 22
"""What brokers before Kafka 2.8 have for an id."""
_LOGIN_ERRORS = (KafkaError._AUTHENTICATION, KafkaError._SSL)
_CONFIGURED = {
    admin.ConfigSource.DYNAMIC_BROKER_CONFIG.value,
    admin.ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG.value,
    admin.ConfigSource.STATIC_BROKER_CONFIG.value,
}


class SourceSetting(NamedTuple):
    """The value that a setting has for a topic, and whether it was set for that topic."""

    value: str
    is_own: bool


@dataclass(frozen=True, slots=True)
class SourceTopic:
    """A topic at one moment. `bounds` has an item for each partition."""

    name: str
    id: str | None
    bounds: tuple[Bounds, ...]

    def partitions(self) -> Iterator[tuple[TopicPartition, Bounds]]:
        """Each partition with its bounds."""
        return ((TopicPartition(self.name, index), bounds) for index, bounds in enumerate(self.bounds))

    @property
    def starts(self) -> tuple[int, ...]:
        """Where each partition starts."""
        return tuple(bounds.log_start_offset for bounds in self.bounds)

    @property
    def stable_ends(self) -> tuple[int, ...]:
        """Where each partition ends, or has its first open transaction."""
        return tuple(bounds.last_stable_offset for bounds in self.bounds)

    @property
    def offset_count(self) -> int:
        """The offsets that can be copied, with or without a record."""
        return sum(bounds.last_stable_offset - bounds.log_start_offset for bounds in self.bounds)


@dataclass(frozen=True, slots=True)
class SourceGroup:
    """A group at one moment."""

    name: str
    commits: Mapping[TopicPartition, Commit]
    has_members: bool = False
    assigned_topics: frozenset[str] = frozenset()
    has_lasting_members: bool = False
    """Whether some members do not leave when they stop: static members, and those of Kafka Streams."""
    is_consumer_group: bool = True
    """Other groups do not tell librdkafka about their members. Only those of Kafka Streams have offsets."""


class GroupNames(NamedTuple):
    """The groups that Kafka lists."""

    consumer_groups: list[str]
    other_groups: list[str]
    """The groups for shares, Kafka Streams, Kafka Connect's workers and the like."""
    undescribed_groups: list[str]
    """The other groups of which librdkafka learns only the names: share groups, and those of Kafka Streams."""


class Admin:
    """One admin client. Its calls block, and raise MigrationRefused. It may crash its process: see source.py."""

    def __init__(self, properties: Mapping[str, str]) -> None:
        """Create the client, which `connect` then uses first. Raises: InvalidConfig."""
        self.cluster_id = self._address = properties["bootstrap.servers"]
        self._properties = properties
        self._last_error: KafkaError | None = None
        self._node_id = 0
        self._may_describe = False
        try:
            self._admin = admin.AdminClient({**properties, "error_cb": self._note_error})
        except KafkaException as error:
            raise InvalidConfig(f"the client properties cannot be used: {self._reason(error.args[0])}") from None
        self._commit_reader = CommitReader(self._admin, properties, _TIMEOUT_S)

    def _note_error(self, error: KafkaError) -> None:
        if error.code() != KafkaError._ALL_BROKERS_DOWN:  # the error before it has the cause
            self._last_error = error

    def connect(self) -> None:
        """Log in, and check that every broker can be reached."""
        for broker in self._log_in():
            _check_reachable(broker)

        described = self._admin.describe_cluster(include_authorized_operations=True, request_timeout=_CONNECT_TIMEOUT_S)
        cluster = self._result(described, "describe the cluster")
        self.cluster_id = cluster.cluster_id or self._address
        self._node_id = cluster.nodes[0].id
        self._may_describe = admin.AclOperation.DESCRIBE in (cluster.authorized_operations or ())

    def _log_in(self) -> list[Any]:
        """Return the brokers. Only a request for metadata goes to the user's address, and not to an announced one."""
        listed = ThreadPoolExecutor(1).submit(self._admin.list_topics, OFFSETS_TOPIC, timeout=_CONNECT_TIMEOUT_S)
        while not listed.done():
            time.sleep(_POLL_S)
            self._admin.poll(0)
            if self._last_error is not None and self._last_error.code() in _LOGIN_ERRORS:
                raise MigrationRefused(f"cannot log in to Kafka: {self._reason(self._last_error)}")
        try:
            return list(listed.result().brokers.values())
        except KafkaException as error:
            reason = f"{self._reason(self._last_error or error.args[0])}; if it needs TLS or a login, pass --properties"
            raise SourceUnreachable(f"cannot reach Kafka at {self._address}", reason) from None

    def _reason(self, error: KafkaError) -> str:
        return without_secrets(error.str(), self._properties)

    @contextmanager
    def _asking(self, action: str) -> Iterator[None]:
        """Turn a client's errors into MigrationRefused, whose message begins with "cannot" and `action`."""
        try:
            yield
        except KafkaException as error:
            subject, reason = f"cannot {action} in Kafka", self._reason(error.args[0])
            if error.args[0].code() in _LASTING_ERRORS:
                raise MigrationRefused(f"{subject}: {reason}") from None
            raise TemporaryRefusal(subject, reason) from None

    def _result(self, future: Future[Any], action: str) -> Any:
        with self._asking(action):
            return future.result()

    # -- topics --------------------------------------------------------------------------------------------------------

    def leaderless_partitions(self) -> dict[str, list[int]]:
        """All topics that the user may describe, each with its partitions that have no leader."""
        with self._asking("list the topics"):
            topics = self._admin.list_topics(timeout=_TIMEOUT_S).topics
        return {
            name: [index for index, partition in topic.partitions.items() if partition.leader < 0]
            for name, topic in topics.items()
        }

    def topics(self, names: Sequence[str]) -> dict[str, SourceTopic]:
        """The ids and bounds of topics.

        The ids are read first, so a topic that is recreated meanwhile has another id at the next call.
        """
        if not names:
            return {}
        futures = self._admin.describe_topics(kafka.TopicCollection(list(names)), request_timeout=_TIMEOUT_S)
        described = {name: self._result(futures[name], f"describe topic {name}") for name in names}
        partitions = {
            name: [TopicPartition(name, index) for index in range(len(topic.partitions))]
            for name, topic in described.items()
        }

        everything = [partition for those in partitions.values() for partition in those]
        starts = self._offsets(everything, admin.OffsetSpec.earliest(), kafka.IsolationLevel.READ_UNCOMMITTED)
        stable_ends = self._offsets(everything, admin.OffsetSpec.latest(), kafka.IsolationLevel.READ_COMMITTED)
        ends = self._offsets(everything, admin.OffsetSpec.latest(), kafka.IsolationLevel.READ_UNCOMMITTED)

        found = {}
        for name, topic in described.items():
            bounds = [Bounds(starts[one], ends[one], max(starts[one], stable_ends[one]), 0) for one in partitions[name]]
            topic_id = str(topic.topic_id)
            found[name] = SourceTopic(name, None if topic_id == _NO_TOPIC_ID else topic_id, tuple(bounds))
        return found

    def _offsets(self, partitions: Sequence[TopicPartition], spec: Any, isolation: Any) -> dict[TopicPartition, int]:
        wanted = {kafka.TopicPartition(*partition): spec for partition in partitions}
        futures = self._admin.list_offsets(wanted, isolation_level=isolation, request_timeout=_TIMEOUT_S)
        offsets = {}
        for one, future in futures.items():
            partition = TopicPartition(one.topic, one.partition)
            offsets[partition] = self._result(future, f"list the offsets of {partition}").offset
            if offsets[partition] < 0:
                raise TemporaryRefusal(f"Kafka does not know the offsets of {partition}", "check that it has a leader")
        return offsets

    def topic_settings(self, names: Collection[str]) -> dict[str, dict[str, SourceSetting]]:
        """The settings of topics, with those that they inherit from the broker."""
        if not names:
            return {}
        resources = [admin.ConfigResource(admin.ResourceType.TOPIC, name) for name in names]
        found = {}
        for resource, future in self._admin.describe_configs(resources, request_timeout=_TIMEOUT_S).items():
            entries = self._result(future, f"read the settings of topic {resource.name}")
            found[resource.name] = {
                name: SourceSetting(entry.value, entry.source == admin.ConfigSource.DYNAMIC_TOPIC_CONFIG.value)
                for name, entry in entries.items()
                if entry.value is not None
            }
        return found

    # -- groups --------------------------------------------------------------------------------------------------------

    def group_names(self) -> GroupNames:
        """The names of all groups, by their kinds."""
        with self._asking("list the groups"):
            listed = self._admin.list_consumer_groups(request_timeout=_TIMEOUT_S).result()
            if listed.errors:
                raise KafkaException(listed.errors[0])
            consumer_groups = {group.group_id for group in listed.valid}

            with warnings.catch_warnings():
                warnings.simplefilter("ignore", DeprecationWarning)  # no other call lists the groups of other types
                protocols = {group.id: group.protocol_type for group in self._admin.list_groups(timeout=_TIMEOUT_S)}

        other_groups = sorted(protocols.keys() - consumer_groups)
        return GroupNames(sorted(consumer_groups), other_groups, [name for name in other_groups if not protocols[name]])

    def groups(self, consumer_groups: Sequence[str], other_groups: Sequence[str]) -> list[SourceGroup]:
        """The committed offsets and the members of groups. A group that does not exist has neither."""
        commits = self._commits([*consumer_groups, *other_groups])
        found = [SourceGroup(name, commits[name], is_consumer_group=False) for name in other_groups]
        for names in _portions(consumer_groups):
            futures = self._admin.describe_consumer_groups(names, request_timeout=_TIMEOUT_S)
            for name in names:
                with self._asking(f"describe group {name}"):
                    found.append(_described(name, commits[name], futures[name]))
        return sorted(found, key=lambda group: group.name)

    def _commits(self, groups: Sequence[str]) -> dict[str, dict[TopicPartition, Commit]]:
        found: dict[str, dict[TopicPartition, Commit]] = {}
        for names in _portions(groups):
            for name, answer in self._commit_reader.request(names).items():
                with self._asking(f"read the offsets of group {name}"):
                    found[name] = self._commit_reader.commits(name, answer)
        return found

    # -- what is never copied ------------------------------------------------------------------------------------------

    def _check_may_describe(self) -> None:
        if not self._may_describe:
            raise MigrationRefused("the user lacks the right Describe for the cluster")

    def users(self) -> list[str]:
        """The users with SCRAM credentials."""
        self._check_may_describe()
        described = self._admin.describe_user_scram_credentials(request_timeout=_CONNECT_TIMEOUT_S)
        return sorted(self._result(described, "list the users"))

    def acls(self) -> list[str]:
        """The access rules, each as a line of text."""
        self._check_may_describe()  # librdkafka takes a refusal for an empty list
        anything: Any = None
        every_rule = admin.AclBindingFilter(
            admin.ResourceType.ANY,
            anything,
            admin.ResourcePatternType.ANY,
            anything,
            anything,
            admin.AclOperation.ANY,
            admin.AclPermissionType.ANY,
        )
        rules = self._result(self._admin.describe_acls(every_rule, request_timeout=_CONNECT_TIMEOUT_S), "list the ACLs")
        return sorted(
            f"{rule.permission_type.name} {rule.principal} from {rule.host} to {rule.operation.name}"
            f" {rule.restype.name} {rule.name} ({rule.resource_pattern_type.name})"
            for rule in rules
        )

    def broker_setting_names(self) -> list[str]:
        """The settings that an operator has given to one of the brokers."""
        resource = admin.ConfigResource(admin.ResourceType.BROKER, str(self._node_id))
        (future,) = self._admin.describe_configs([resource], request_timeout=_CONNECT_TIMEOUT_S).values()
        entries = self._result(future, "list the broker's settings")
        return sorted(name for name, entry in entries.items() if entry.source in _CONFIGURED)


def _check_reachable(node: Any) -> None:
    """The client would only time out, without a word about the address. Raises: SourceUnreachable."""
    try:
        socket.create_connection((node.host, node.port), _CONNECT_TIMEOUT_S).close()
    except OSError as error:
        raise SourceUnreachable(
            f"Kafka's broker {node.id} announces the address {node.host}:{node.port}, which cannot be reached",
            f"{error.strerror or error}. Start that broker, correct its advertised.listeners, or run this command where"
            " that address works",
        ) from None


def _described(name: str, commits: Mapping[TopicPartition, Commit], answer: Future[Any]) -> SourceGroup:
    try:
        group = answer.result()
    except KafkaException as error:
        if error.args[0].code() == KafkaError.GROUP_ID_NOT_FOUND:
            return SourceGroup(name, commits)
        raise
    topics = frozenset(one.topic for member in group.members for one in member.assignment.topic_partitions)
    lasts = group.partition_assignor == "stream" or any(member.group_instance_id for member in group.members)
    return SourceGroup(name, commits, bool(group.members), topics, has_lasting_members=lasts)


def _portions(names: Sequence[str]) -> list[list[str]]:
    return [list(names[start : start + _GROUPS_AT_ONCE]) for start in range(0, len(names), _GROUPS_AT_ONCE)]
