"""Errors of the clients, by what the caller does next. `logmq` exports them with the broker's own (errors.py).

    LogMQError
    ├── ClientError
    │   ├── CannotConnect      no broker answers there: start it, or correct the address
    │   ├── ConnectionLost     the outcome of requests in flight is unknown: connect again and check
    │   ├── ProtocolViolation  what answers there is not a LogMQ broker (or a bug on either side)
    │   ├── ServerError        the broker refused; `code` says why, the connection stays usable
    │   │   └── ProduceError   the broker refused some messages of many; `results` says which
    │   ├── TimedOut           retries did not help before the deadline
    │   │   └── OutcomeUnknown and the broker may have carried the request out
    │   ├── SendError          some messages of many were not stored; `stored` says which were
    │   ├── DecodeError        a message's value does not have the topic's type; the next ones can be read
    │   ├── PartitionLost      another member of the group reads the partition now
    │   └── ClientClosed       open another client
    └── RequestError, RetriableError, ...

A `ServerError` is also an instance of the broker's class for its code, so `except UnknownTopic` and
`except ServerError` both match. A name that cannot be sent at all raises the `RequestError` that the broker would use.
"""

import os
import sys
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from functools import cache
from typing import Any

from logmq import errors
from logmq.wire.protocol import MISMATCH_CODE, PROTOCOL

_KINDS: Mapping[str, type[errors.LogMQError]] = {
    **dict.fromkeys(["BAD_REQUEST", "INVALID_INPUT", "INVALID_RECORD"], errors.RequestError),
    **dict.fromkeys(["BAD_TOPIC", "INVALID_TOPIC"], errors.InvalidTopicName),
    **dict.fromkeys(["BAD_GROUP", "INVALID_GROUP"], errors.InvalidGroupName),
    **dict.fromkeys(["BAD_SETTING", "INVALID_SETTING"], errors.InvalidSetting),
    **dict.fromkeys(["BAD_PARTITION_COUNT", "INVALID_PARTITIONS"], errors.InvalidPartitionCount),
    **dict.fromkeys(["OUT_OF_RANGE", "OFFSET_OUT_OF_RANGE"], errors.OffsetOutOfRange),
    **dict.fromkeys(["TRY_AGAIN", "NOT_LEADER", "THROTTLED", "TOO_MANY_CONNECTIONS"], errors.RetriableError),
    "UNKNOWN_TOPIC": errors.UnknownTopic,
    "UNKNOWN_PARTITION": errors.UnknownPartition,
    "UNKNOWN_GROUP": errors.UnknownGroup,
    "TOPIC_EXISTS": errors.TopicExists,
    "INTERNAL_TOPIC": errors.InternalTopic,
    "GROUP_HAS_MEMBERS": errors.GroupHasMembers,
    "MESSAGE_TOO_LARGE": errors.MessageTooLarge,
    "INVALID_TIMESTAMP": errors.InvalidTimestamp,
    "KEY_MISSING": errors.KeyMissing,
    "TOO_MANY_TOPICS": errors.TooManyTopics,
    "TOO_MANY_PARTITIONS": errors.TooManyPartitions,
    "UNKNOWN_QUEUE": errors.UnknownQueue,
    "UNKNOWN_JOB": errors.UnknownJob,
    "GROUP_IN_USE": errors.GroupInUse,
    "LOCK_LOST": errors.LockLost,
    "JOB_FINISHED": errors.JobFinished,
    "JOB_OVERTAKEN": errors.JobOvertaken,
    "WRONG_JOB_STATE": errors.WrongJobState,
    "TOO_MANY_QUEUES": errors.TooManyQueues,
    "INVALID_JOB_ID": errors.InvalidJobId,
    "INVALID_JOB_HEADER": errors.InvalidJobHeader,
    "INVALID_JOB_REQUEST": errors.InvalidJobRequest,
    "INVALID_SCHEDULE": errors.InvalidSchedule,
    "UNKNOWN_SCHEDULE": errors.UnknownSchedule,
    "SCHEDULE_DECLARED": errors.ScheduleDeclared,
    "TOO_MANY_SCHEDULES": errors.TooManySchedules,
    "NOT_AUTHORIZED": errors.NotAuthorized,
    "NOT_AUTHENTICATED": errors.NotAuthenticated,
    "AUTHENTICATION_FAILED": errors.AuthenticationFailed,
    "DISK_FULL": errors.DiskFull,
    "UNAVAILABLE": errors.Unavailable,
    "DAMAGED": errors.Damaged,
}
"""The broker's classes by the codes of the text protocol and of HTTP."""


class ClientError(errors.LogMQError):
    """The base class of the errors that clients raise."""

    def __reduce__(self) -> tuple[Any, ...]:
        """A class that `_with_kind` has made cannot be imported, so it is made again."""
        return _restored, (_declared(type(self)), self.args, self.__dict__)


class CannotConnect(ClientError):
    """No connection could be established. `server` is the address, and `reason` says why."""

    _has_worked = False
    """Whether this client has connected before, so that even a bad certificate is an outage and no mistake."""
    _uses_proxy = False
    """Whether the address has the option `proxy=env`."""

    def __init__(self, server: str, reason: str) -> None:
        super().__init__(f"cannot reach a broker at {server}: {reason}")
        self.server = server
        self.reason = reason


class NoBrokerBehindRouter(ConnectionError):
    """The cause of a `CannotConnect` if the router has no broker for a tunnel at the moment, as in a deployment."""


def start_hint(error: CannotConnect) -> str:
    """Advice to append to its message, unless a router has answered, or a certificate was not accepted."""
    if isinstance(error.__cause__, NoBrokerBehindRouter):
        return ""
    ssl = sys.modules.get("ssl")
    if ssl is not None and isinstance(error.__cause__, ssl.SSLCertVerificationError):
        return ""
    if "wss://" in error.server and (os.environ.get("HTTPS_PROXY") or os.environ.get("https_proxy")):
        if error._uses_proxy:
            return "; check HTTPS_PROXY and NO_PROXY"
        return "; to use the proxy in HTTPS_PROXY, the address needs the option ?proxy=env"
    return "; is it running? start it with: logmq serve"


class ConnectionLost(ClientError):
    """The connection ended. Requests in flight may or may not have been carried out."""


class ProtocolViolation(ClientError):
    """The server sent an invalid response, so it is probably not a LogMQ broker. The connection was closed."""


class ServerError(ClientError):
    """The broker rejected a request. `code` is a stable name such as `UNKNOWN_TOPIC`, and `reason` explains it.

    For most codes the error is also an instance of a specific class, so `except logmq.UnknownTopic` works too.
    """

    def __init__(self, code: str, reason: str) -> None:
        Exception.__init__(self, f"{reason} ({code})")
        self.code = code
        self.reason = reason
        self.__class__ = _with_kind(_declared(type(self)), code)  # as OSError chooses its subclass by errno


class ProduceError(ServerError):
    """Some of many messages were refused: `code` and `reason` are those of the first.

    `results` has an entry for each message that was sent, in order: its offset, or why it was refused. Messages
    beyond its length were not sent.
    """

    def __init__(self, results: Sequence[int | ServerError]) -> None:
        index, first = next((i, each) for i, each in enumerate(results) if isinstance(each, ServerError))
        super().__init__(first.code, first.reason)
        self.results = tuple(results)
        self.first_refused = index

    def __str__(self) -> str:
        stored = sum(isinstance(each, int) for each in self.results)
        return f"message {self.first_refused + 1} was refused: {super().__str__()}; {stored} were stored"


class TimedOut(ClientError):
    """A call was retried until the client's `timeout` had passed. `__cause__` is the last failure."""


class Unreachable(TimedOut, CannotConnect):
    """No broker could be reached before the deadline."""

    def __init__(self, message: str, last: CannotConnect) -> None:
        Exception.__init__(self, message)
        self.server = last.server
        self.reason = last.reason


class OutcomeUnknown(TimedOut, errors.Unavailable):
    """The broker may or may not have stored the message or committed the transaction: it did not confirm either."""


class SendError(ClientError):
    """Some messages of `send_many` or of a buffer were not stored. `__cause__` is the first failure.

    Messages are numbered from 0 in the order in which they were given. `stored` has the numbers of those that are
    durable, and `unknown` of those for which no answer came. No other message was stored.
    """

    def __init__(self, first: int, cause: Exception, stored: AbstractSet[int], unknown: AbstractSet[int]) -> None:
        doubt = f", and {len(unknown)} may have been" if unknown else ""
        super().__init__(f"message {first} failed: {cause}; {len(stored)} messages were stored{doubt}")
        self.stored = stored
        self.unknown = unknown


class DecodeError(ClientError, ValueError):
    """The value of a message is not of the topic's type. `raw` has its bytes."""

    def __init__(self, topic: str, partition: int, offset: int, raw: bytes, reason: str) -> None:
        super().__init__(f"the message at offset {offset} of {topic}/{partition} {reason}")
        self.topic = topic
        self.partition = partition
        self.offset = offset
        self.raw = raw


class PartitionLost(ClientError):
    """An offset was not committed, because the subscription no longer reads the partition.

    The group has moved the partition to another member, or the transaction of an earlier message has failed.
    The group delivers the messages after its last committed offset again.
    """

    def __init__(self, topic: str, partition: int) -> None:
        super().__init__(
            f"this subscription no longer reads {topic}/{partition}, after a rebalance or a failed transaction, so"
            " nothing was committed; the group delivers the messages again"
        )
        self.topic = topic
        self.partition = partition


class ClientClosed(ClientError):
    """The client was closed, or the object belongs to another process."""

    def __init__(self, message: str = "the client is closed") -> None:
        Exception.__init__(self, message)


def refusal_of(class_names: Sequence[str], reason: str) -> ServerError:
    """The error for one that the broker has described by the names of its classes, the most specific first."""
    codes = (code for name in class_names for code, kind in _KINDS.items() if kind.__name__ == name)
    return ServerError(next(codes, "INTERNAL"), reason)


def _with_kind[E: ClientError](declared: type[E], code: str) -> type[E]:
    """The class for a refusal: `declared`, combined with the broker's class for the code if there is one."""
    kinds: tuple[Any, Any] = (declared, _KINDS.get(code))
    return declared if code not in _KINDS or declared is ProduceError else _combined(*kinds)


@cache
def _combined(declared: Any, kind: Any) -> Any:
    return type(kind.__name__, (declared, kind), {"__module__": __name__, "_declared": declared})


def _declared[E: ClientError](kind: type[E]) -> type[E]:
    """The class as it was written, without what `_with_kind` added."""
    found: type[E] = kind.__dict__.get("_declared", kind)
    return found


def _restored(declared: type[ClientError], args: tuple[object, ...], fields: dict[str, Any]) -> ClientError:
    kind = _with_kind(declared, fields.get("code", ""))
    error = kind.__new__(kind, *args)
    error.__dict__.update(fields)
    return error


def older_broker(server: object) -> ServerError:
    """The error for a broker that has refused this client's protocol number without naming its own."""
    reason = f"this client has protocol {PROTOCOL}, but the broker at {server} is older: upgrade the brokers first"
    return ServerError(MISMATCH_CODE, reason)
