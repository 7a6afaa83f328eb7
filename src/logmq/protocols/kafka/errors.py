"""The tables that map the broker's errors, and the refusals of groups, to Kafka's error codes.

Sources: Kafka's Errors.java, through kio's ErrorCode; for the codes that clients retry after, librdkafka's
rd_kafka_handle_Produce_error and the Java client's RetriableException.
"""

from collections.abc import Mapping

from kio.schema.errors import ErrorCode

from logmq import errors
from logmq.broker.groups.refusal import GroupRefusal
from logmq.protocols.kafka.framing import BadFrame
from logmq.protocols.kafka.messages import MalformedKafkaRequest
from logmq.records.batches import CorruptBatch, InvalidBatch, UnsupportedMagic
from logmq.records.compression import CannotDecompress
from logmq.records.records import MalformedRecord
from logmq.wire.fencing import TokenRevoked


class ApiError(errors.RequestError):
    """An error that only this protocol has, with its code."""

    def __init__(self, code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.code = code


class InvalidRequiredAcks(errors.RequestError):
    """A Produce request has a number of acknowledgements other than none, one or all."""

    def __init__(self, acks: int) -> None:
        super().__init__(f"invalid acks={acks}: use 0, 1 or -1 (all)")


class UnknownTopicId(errors.RequestError):
    """A request names a topic by an id that none has (KIP-516)."""

    def __init__(self, topic_id: bytes) -> None:
        super().__init__(f"no topic has the id {topic_id.hex()}")


class FencedLeaderEpoch(errors.RequestError):
    """The client's leader epoch is older than the partition's (KIP-320)."""

    def __init__(self, epoch: int, current: int) -> None:
        super().__init__(f"leader epoch {epoch} is older than the current epoch {current}; refresh the metadata")


class UnknownLeaderEpoch(errors.RetriableError):
    """The client's leader epoch is newer than the broker's (KIP-320)."""

    def __init__(self, epoch: int, current: int) -> None:
        super().__init__(f"leader epoch {epoch} is newer than the current epoch {current}; retry later")


class UnknownTime(errors.RequestError):
    """A negative time that has no meaning."""

    def __init__(self, timestamp: int) -> None:
        super().__init__(f"invalid timestamp {timestamp}: use milliseconds since 1970, or -1 to -4")


CODES: Mapping[type[errors.LogMQError], ErrorCode] = {
    errors.InvalidTopicName: ErrorCode.invalid_topic_exception,
    errors.InvalidGroupName: ErrorCode.invalid_group_id,
    errors.InvalidSetting: ErrorCode.invalid_config,
    errors.InvalidPartitionCount: ErrorCode.invalid_partitions,
    errors.UnknownTopic: ErrorCode.unknown_topic_or_partition,
    errors.UnknownPartition: ErrorCode.unknown_topic_or_partition,
    errors.TopicExists: ErrorCode.topic_already_exists,
    errors.InternalTopic: ErrorCode.invalid_topic_exception,
    errors.UnknownGroup: ErrorCode.group_id_not_found,
    errors.GroupHasMembers: ErrorCode.unknown_member_id,
    errors.GroupInUse: ErrorCode.group_id_not_found,
    errors.UnknownQueue: ErrorCode.unknown_topic_or_partition,
    errors.TooManyQueues: ErrorCode.group_max_size_reached,
    errors.InvalidJobHeader: ErrorCode.invalid_record,
    errors.UnknownJob: ErrorCode.invalid_record_state,
    errors.LockLost: ErrorCode.invalid_record_state,
    errors.JobFinished: ErrorCode.invalid_record_state,
    errors.MessageTooLarge: ErrorCode.message_too_large,
    errors.InvalidTimestamp: ErrorCode.invalid_timestamp,
    errors.KeyMissing: ErrorCode.invalid_record,
    errors.ValuesOnly: ErrorCode.invalid_record,
    # The code for a broker's policy (KIP-108), whose message clients show.
    errors.TooManyTopics: ErrorCode.policy_violation,
    errors.TooManyPartitions: ErrorCode.policy_violation,
    errors.InvalidQuota: ErrorCode.invalid_request,
    errors.OffsetOutOfRange: ErrorCode.offset_out_of_range,
    errors.TopicNotAuthorized: ErrorCode.topic_authorization_failed,
    errors.GroupNotAuthorized: ErrorCode.group_authorization_failed,
    errors.ClusterNotAuthorized: ErrorCode.cluster_authorization_failed,
    errors.TransactionalIdNotAuthorized: ErrorCode.transactional_id_authorization_failed,
    errors.NotAuthenticated: ErrorCode.illegal_sasl_state,
    errors.AuthenticationFailed: ErrorCode.sasl_authentication_failed,
    errors.InvalidUserName: ErrorCode.unacceptable_credential,
    errors.InvalidPassword: ErrorCode.unacceptable_credential,
    errors.UnknownUser: ErrorCode.resource_not_found,
    errors.UserExists: ErrorCode.duplicate_resource,
    errors.TooManyUsers: ErrorCode.policy_violation,
    errors.LastSuperuser: ErrorCode.policy_violation,
    errors.RulesNotEnforced: ErrorCode.security_disabled,
    errors.RequestError: ErrorCode.invalid_request,
    errors.SeveralLeaders: ErrorCode.invalid_request,
    errors.NotLeader: ErrorCode.not_leader_or_follower,
    errors.NotCoordinator: ErrorCode.not_coordinator,
    errors.CoordinatorLoading: ErrorCode.coordinator_load_in_progress,
    errors.PeerUnreachable: ErrorCode.not_leader_or_follower,
    # Of the codes that mean "nothing was stored, try again", this is the one after which every client retries.
    errors.Throttled: ErrorCode.not_enough_replicas,
    errors.TooManyLogins: ErrorCode.sasl_authentication_failed,
    errors.DiskFull: ErrorCode.kafka_storage_error,
    errors.RetriableError: ErrorCode.kafka_storage_error,
    errors.OutOfOrderSequence: ErrorCode.out_of_order_sequence_number,
    errors.ProducerFenced: ErrorCode.invalid_producer_epoch,
    TokenRevoked: ErrorCode.fenced_instance_id,
    errors.TransactionFenced: ErrorCode.producer_fenced,
    errors.UnknownProducer: ErrorCode.invalid_producer_id_mapping,
    errors.UnknownTransaction: ErrorCode.transactional_id_not_found,
    errors.InvalidTransactionState: ErrorCode.invalid_txn_state,
    errors.InvalidTransactionTimeout: ErrorCode.invalid_transaction_timeout,
    errors.ProducerError: ErrorCode.unknown_producer_id,
    errors.Unavailable: ErrorCode.kafka_storage_error,
    # Consumers report this code to the user; after a storage error they would retry for ever.
    errors.Damaged: ErrorCode.corrupt_message,
    errors.UnreadableBatch: ErrorCode.corrupt_message,
    # These cannot reach a client, since there are no connections before the start has succeeded.
    errors.StartupError: ErrorCode.unknown_server_error,
    errors.LogMQError: ErrorCode.unknown_server_error,
    CorruptBatch: ErrorCode.corrupt_message,
    InvalidBatch: ErrorCode.invalid_record,
    UnsupportedMagic: ErrorCode.unsupported_for_message_format,
    CannotDecompress: ErrorCode.invalid_record,
    MalformedRecord: ErrorCode.invalid_record,
    MalformedKafkaRequest: ErrorCode.invalid_request,
    BadFrame: ErrorCode.invalid_request,
    InvalidRequiredAcks: ErrorCode.invalid_required_acks,
    FencedLeaderEpoch: ErrorCode.fenced_leader_epoch,
    UnknownLeaderEpoch: ErrorCode.unknown_leader_epoch,
    UnknownTime: ErrorCode.invalid_request,
    UnknownTopicId: ErrorCode.unknown_topic_id,
}


def code_of(error: errors.LogMQError) -> ErrorCode:
    """The code for an error: that of its class, or of the nearest base class that has one."""
    if isinstance(error, ApiError):
        return error.code
    return next(CODES[kind] for kind in type(error).__mro__ if kind in CODES)


REFUSALS: Mapping[GroupRefusal, ErrorCode] = {
    GroupRefusal.MEMBER_ID_REQUIRED: ErrorCode.member_id_required,
    GroupRefusal.UNKNOWN_MEMBER: ErrorCode.unknown_member_id,
    GroupRefusal.ILLEGAL_GENERATION: ErrorCode.illegal_generation,
    GroupRefusal.REBALANCE_IN_PROGRESS: ErrorCode.rebalance_in_progress,
    GroupRefusal.FENCED_INSTANCE: ErrorCode.fenced_instance_id,
    GroupRefusal.INCONSISTENT_PROTOCOL: ErrorCode.inconsistent_group_protocol,
    GroupRefusal.INVALID_SESSION_TIMEOUT: ErrorCode.invalid_session_timeout,
    GroupRefusal.GROUP_FULL: ErrorCode.group_max_size_reached,
    GroupRefusal.TOO_LARGE: ErrorCode.invalid_request,
    GroupRefusal.GROUP_UNKNOWN: ErrorCode.group_id_not_found,
    GroupRefusal.GROUP_NOT_EMPTY: ErrorCode.non_empty_group,
    GroupRefusal.SUBSCRIBED: ErrorCode.group_subscribed_to_topic,
    GroupRefusal.NOT_YET: ErrorCode.coordinator_load_in_progress,
    GroupRefusal.FENCED_EPOCH: ErrorCode.fenced_member_epoch,
    GroupRefusal.STALE_EPOCH: ErrorCode.stale_member_epoch,
    GroupRefusal.UNRELEASED_INSTANCE: ErrorCode.unreleased_instance_id,
    GroupRefusal.UNSUPPORTED_ASSIGNOR: ErrorCode.unsupported_assignor,
    GroupRefusal.INVALID_PATTERN: ErrorCode.invalid_regular_expression,
}
"""A test checks that none is missing."""

_STORING: Mapping[type[errors.LogMQError], ErrorCode] = {
    errors.Throttled: ErrorCode.coordinator_load_in_progress,
    errors.Unavailable: ErrorCode.coordinator_not_available,
    errors.NotLeader: ErrorCode.not_coordinator,
    errors.NotCoordinator: ErrorCode.not_coordinator,
    errors.CoordinatorLoading: ErrorCode.coordinator_load_in_progress,
    errors.RetriableError: ErrorCode.coordinator_not_available,
    errors.TableIncomplete: ErrorCode.coordinator_load_in_progress,
}
"""Clients retry after these codes, while a storage error from the coordinator would be fatal for them."""


def refusal_code(refusal: GroupRefusal | None) -> ErrorCode:
    """The code of a refusal; no error without one."""
    return ErrorCode.none if refusal is None else REFUSALS[refusal]


def group_code(error: errors.LogMQError) -> ErrorCode:
    """The code of an error in a request for a group."""
    return next((_STORING[kind] for kind in type(error).__mro__ if kind in _STORING), code_of(error))


def share_code(error: errors.LogMQError) -> ErrorCode:
    """The code of an error in ShareFetch or ShareAcknowledge, whose clients know only the errors of partitions."""
    if isinstance(error, errors.NotCoordinator | errors.CoordinatorLoading | errors.Throttled):
        return ErrorCode.not_leader_or_follower
    if isinstance(error, errors.UnknownGroup):
        return ErrorCode.unknown_topic_or_partition
    return code_of(error)


def transaction_code(error: errors.LogMQError, version: int, fenced_since: int) -> ErrorCode:
    """The code of an error in a request of a transactional producer.

    Before version `fenced_since` of their API, clients know no code of their own for fenced producers.
    """
    if isinstance(error, errors.TransactionFenced) and version < fenced_since:
        return ErrorCode.invalid_producer_epoch
    return group_code(error)


def check_epoch(epoch: int, current: int) -> None:
    """Check a client's leader epoch, which is -1 if it has none, against the partition's.

    Raises: FencedLeaderEpoch, UnknownLeaderEpoch.
    """
    if epoch < 0 or epoch == current:
        return
    if epoch < current:
        raise FencedLeaderEpoch(epoch, current)
    raise UnknownLeaderEpoch(epoch, current)
