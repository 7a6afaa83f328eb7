"""The requests that the client sends, each in one version, with their responses and error codes.

produce.py has Produce, and fetch.py has Fetch. Source: https://kafka.apache.org/protocol
"""

from enum import IntEnum
from typing import NamedTuple

from logmq.api.kafka.fields import (
    BOOL,
    BYTES,
    INT8,
    INT16,
    INT32,
    INT64,
    STRING,
    UUID,
    FieldCodec,
    always,
    array,
    nullable,
    structure,
)
from logmq.client.errors import ServerError
from logmq.wire.refusal_causes import RefusalCause


class RequestType(NamedTuple):
    """A kind of request."""

    key: int
    version: int
    request: FieldCodec
    response: FieldCodec


_NULL = always(STRING, None)
_UNKNOWN = always(INT32, -1)
_NUMBERS = array(INT32)


def _by_topic(**partition: FieldCodec) -> FieldCodec:
    return array(structure(name=STRING, partitions=array(structure(index=INT32, **partition))))


_OFFSETS = _by_topic(offset=INT64, leader_epoch=_UNKNOWN, metadata=_NULL)
_OFFSETS_STORED = structure(throttle_ms=INT32, topics=_by_topic(code=INT16))
_ASSIGNED = array(structure(id=UUID, partitions=_NUMBERS))
_PRODUCER = structure(throttle_ms=INT32, code=INT16, producer_id=INT64, epoch=INT16)

# fmt: off
LIST_OFFSETS = RequestType(2, 6,
    structure(replica=_UNKNOWN, committed_only=BOOL, topics=_by_topic(leader_epoch=_UNKNOWN, time_ms=INT64)),
    structure(throttle_ms=INT32, topics=_by_topic(code=INT16, time_ms=INT64, offset=INT64, leader_epoch=INT32)))

METADATA = RequestType(3, 12,
    structure(topics=array(structure(id=always(UUID, b""), name=STRING)), create=BOOL, operations=always(BOOL, False)),
    structure(throttle_ms=INT32, brokers=array(structure(id=INT32, host=STRING, port=INT32, rack=STRING)),
        cluster=STRING, controller=INT32,
        topics=array(structure(code=INT16, name=STRING, id=UUID, internal=BOOL,
            partitions=array(structure(code=INT16, index=INT32, leader=INT32, leader_epoch=INT32, replicas=_NUMBERS,
                in_sync=_NUMBERS, offline=_NUMBERS)),
            operations=INT32))))

OFFSET_COMMIT = RequestType(8, 9,
    structure(group=STRING, member_epoch=INT32, member_id=STRING, instance=_NULL, topics=_OFFSETS), _OFFSETS_STORED)

OFFSET_FETCH = RequestType(9, 7,
    structure(group=STRING, topics=array(structure(name=STRING, partitions=_NUMBERS)), stable=always(BOOL, True)),
    structure(throttle_ms=INT32, topics=_by_topic(offset=INT64, leader_epoch=INT32, metadata=STRING, code=INT16),
        code=INT16))

FIND_COORDINATOR = RequestType(10, 3,
    structure(key=STRING, kind=INT8),
    structure(throttle_ms=INT32, code=INT16, reason=STRING, id=INT32, host=STRING, port=INT32))

INIT_PRODUCER_ID = RequestType(22, 4,
    structure(transactional_id=STRING, timeout_ms=INT32, producer_id=always(INT64, -1), epoch=always(INT16, -1)),
    _PRODUCER)

OFFSET_FOR_LEADER_EPOCH = RequestType(23, 4,
    structure(replica=_UNKNOWN, topics=_by_topic(current_epoch=_UNKNOWN, epoch=INT32)),
    structure(throttle_ms=INT32,
        topics=array(structure(name=STRING, partitions=array(structure(code=INT16, index=INT32, epoch=INT32,
            offset=INT64))))))

END_TXN = RequestType(26, 5, structure(transactional_id=STRING, producer_id=INT64, epoch=INT16, commit=BOOL), _PRODUCER)

TXN_OFFSET_COMMIT = RequestType(28, 5,
    structure(transactional_id=STRING, group=STRING, producer_id=INT64, epoch=INT16, member_epoch=INT32,
        member_id=STRING, instance=_NULL, topics=_OFFSETS),
    _OFFSETS_STORED)

SASL_AUTHENTICATE = RequestType(36, 2,
    structure(message=BYTES), structure(code=INT16, reason=STRING, message=BYTES, lifetime_ms=INT64))

HEARTBEAT = RequestType(68, 1,
    structure(group=STRING, member_id=STRING, member_epoch=INT32, instance=_NULL, rack=_NULL,
        rebalance_timeout_ms=INT32, topics=array(STRING), pattern=_NULL, assignor=_NULL, owned=_ASSIGNED),
    structure(throttle_ms=INT32, code=INT16, reason=STRING, member_id=STRING, member_epoch=INT32, interval_ms=INT32,
        assignment=nullable(structure(topics=_ASSIGNED))))
# fmt: on


class Code(IntEnum):
    """The error codes that the client treats specially."""

    OFFSET_OUT_OF_RANGE = 1
    CORRUPT_MESSAGE = 2
    UNKNOWN_TOPIC_OR_PARTITION = 3
    MESSAGE_TOO_LARGE = 10
    UNKNOWN_MEMBER_ID = 25
    INVALID_TIMESTAMP = 32
    OUT_OF_ORDER_SEQUENCE = 45
    GROUP_ID_NOT_FOUND = 69
    FETCH_SESSION_ID_NOT_FOUND = 70
    INVALID_FETCH_SESSION_EPOCH = 71
    FENCED_INSTANCE_ID = 82
    INVALID_RECORD = 87
    FENCED_MEMBER_EPOCH = 110


_NO_LEADER = ("NOT_LEADER", "its leader is changing")
_NO_COORDINATOR = ("TRY_AGAIN", "its coordinator is not available")
_REBALANCING = ("TRY_AGAIN", "the group is rebalancing")
_ABORTED = ("TRANSACTION_ABORTED", "the transaction was aborted: it took too long, or the broker has lost data")
_RESTARTED = ("TRY_AGAIN", "the broker has restarted")
_MEANINGS = {
    2: ("DAMAGED", "its stored data is damaged; see the broker's log"),
    3: ("TRY_AGAIN", "the broker does not know the partition"),
    5: _NO_LEADER,
    6: _NO_LEADER,
    10: ("MESSAGE_TOO_LARGE", "the message is too large"),
    14: _NO_COORDINATOR,
    15: _NO_COORDINATOR,
    16: _NO_COORDINATOR,
    17: ("INVALID_TOPIC", "clients cannot use a topic of this name"),
    19: ("THROTTLED", "the broker is busy"),
    22: _REBALANCING,
    24: ("INVALID_GROUP", "a group cannot have this name"),
    25: _REBALANCING,
    29: ("NOT_AUTHORIZED", "this user is not authorized for the topic; see logmq acl list"),
    30: ("NOT_AUTHORIZED", "this user is not authorized to read the group; see logmq acl list"),
    31: ("NOT_AUTHORIZED", "this user may not write to any topic; see logmq acl list"),
    32: ("INVALID_TIMESTAMP", "the timestamp is too far from the broker's time"),
    34: ("NOT_AUTHENTICATED", "the login is no longer valid: the user was deleted, or the password has changed"),
    40: ("BAD_REQUEST", "an earlier request for this topic had a setting that was refused; create the topic first"),
    44: ("TOO_MANY_TOPICS", "the broker has reached its limit of topics or partitions (topics_max, partitions_max)"),
    47: _ABORTED,
    48: _ABORTED,
    49: _ABORTED,
    51: _NO_COORDINATOR,
    53: ("NOT_AUTHORIZED", "transactions need an ACL: logmq acl add USER write 'transactional_id:logmq-client-*'"),
    56: ("UNAVAILABLE", "the broker cannot use its storage"),
    58: ("AUTHENTICATION_FAILED", "the user or the password is wrong"),
    74: _RESTARTED,
    75: _RESTARTED,
    87: ("INVALID_RECORD", "the topic does not accept this message"),
    88: ("TRY_AGAIN", "an open transaction may still change the group's offset"),
    90: _ABORTED,
    100: ("TRY_AGAIN", "the broker does not know the topic"),
    113: _REBALANCING,
}
"""For each of Kafka's codes, the code of the other protocols, and a reason for responses that carry none."""


def refusal(code: int, subject: str, reason: str = "", cause: int = RefusalCause.OTHER) -> ServerError:
    """The error for a code in a response about `subject`, such as `topic 'orders'`.

    `cause` is the `RefusalCause` of a Produce response.
    """
    name, meaning = _MEANINGS.get(code, ("BAD_REQUEST", f"the broker answered with Kafka error {code}"))
    if cause == RefusalCause.DISK_FULL:
        name = "DISK_FULL"
    elif cause == RefusalCause.REPLACED:
        name = "TRY_AGAIN"
    return ServerError(name, reason or f"{subject}: {meaning}")


def check(code: int, subject: str, reason: str = "") -> None:
    """Raise the `refusal` for a code, unless it is 0."""
    if code:
        raise refusal(code, subject, reason)
