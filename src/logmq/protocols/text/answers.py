"""The lines that answer a client, and the table from errors to their codes.

    OK 208                      MESSAGE 208 11 hello-world           ERR UNKNOWN_TOPIC there is no topic 'x'; ...

Every answer line begins with a word that names its kind. Only a MESSAGE or a JOB can span several lines, when its
payload contains newlines; its length tells where it ends. All functions are pure, and those on the hot path build many
lines in one operation.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from logmq import errors
from logmq.broker.producing.batches import NoTransactions
from logmq.errors import LogMQError
from logmq.protocols.text import errors as text
from logmq.records.batches import CorruptBatch, InvalidBatch, UnsupportedMagic
from logmq.records.compression import CannotDecompress, ExpandsTooMuch
from logmq.records.records import MalformedRecord
from logmq.wire.fencing import TokenRevoked
from logmq.wire.key_layouts import KeysMoved
from logmq.wire.protocol import MISMATCH_CODE
from logmq.wire.refusal_causes import BrokerReplaced

REASON_SIZE_MAX = 512
"""Characters of a reason: some reasons repeat what the client sent."""

CODES: Mapping[type[LogMQError], str] = {
    LogMQError: "INTERNAL",
    errors.RequestError: "BAD_REQUEST",
    errors.InvalidTopicName: "BAD_TOPIC",
    errors.InvalidGroupName: "BAD_GROUP",
    errors.InvalidSetting: "BAD_SETTING",
    errors.InvalidPartitionCount: "BAD_PARTITION_COUNT",
    errors.UnknownTopic: "UNKNOWN_TOPIC",
    errors.UnknownPartition: "UNKNOWN_PARTITION",
    errors.TopicExists: "TOPIC_EXISTS",
    errors.InternalTopic: "INTERNAL_TOPIC",
    errors.UnknownGroup: "UNKNOWN_GROUP",
    errors.GroupHasMembers: "GROUP_HAS_MEMBERS",
    errors.GroupInUse: "GROUP_IN_USE",
    errors.UnknownQueue: "UNKNOWN_QUEUE",
    errors.TooManyQueues: "TOO_MANY_QUEUES",
    errors.InvalidSchedule: "BAD_REQUEST",  # no text command raises these four
    errors.RegistryError: "BAD_REQUEST",
    errors.UnknownSchedule: "BAD_REQUEST",
    errors.ScheduleDeclared: "BAD_REQUEST",
    errors.TooManySchedules: "BAD_REQUEST",
    errors.InvalidJobHeader: "BAD_REQUEST",
    errors.InvalidJobId: "BAD_JOB_ID",
    errors.InvalidJobRequest: "BAD_REQUEST",
    errors.UnknownJob: "UNKNOWN_JOB",
    errors.LockLost: "LOCK_LOST",
    errors.JobFinished: "JOB_FINISHED",
    errors.JobFinishedElsewhere: "JOB_FINISHED",
    errors.WrongJobState: "WRONG_JOB_STATE",
    errors.JobOvertaken: "WRONG_JOB_STATE",
    errors.MessageTooLarge: "MESSAGE_TOO_LARGE",
    errors.InvalidTimestamp: "BAD_REQUEST",
    errors.Conflict: "BAD_REQUEST",
    errors.KeyInSeveralPartitions: "BAD_REQUEST",
    errors.KeyMissing: "BAD_REQUEST",
    errors.ValuesOnly: "BAD_REQUEST",
    errors.TooManyTopics: "TOO_MANY_TOPICS",
    errors.TooManyPartitions: "TOO_MANY_PARTITIONS",
    errors.InvalidQuota: "BAD_REQUEST",
    errors.OffsetOutOfRange: "OUT_OF_RANGE",
    errors.NotAuthorized: "NOT_AUTHORIZED",
    errors.TopicNotAuthorized: "NOT_AUTHORIZED",
    errors.GroupNotAuthorized: "NOT_AUTHORIZED",
    errors.ClusterNotAuthorized: "NOT_AUTHORIZED",
    errors.TransactionalIdNotAuthorized: "NOT_AUTHORIZED",
    errors.SubjectNotAuthorized: "NOT_AUTHORIZED",
    errors.InvalidRule: "BAD_ACL",
    errors.UnknownRule: "UNKNOWN_ACL",
    errors.TooManyRules: "TOO_MANY_ACLS",
    errors.RulesNotEnforced: "NOT_ENFORCED",
    errors.NotAuthenticated: "NOT_AUTHENTICATED",
    errors.AuthenticationFailed: "AUTHENTICATION_FAILED",
    errors.InvalidUserName: "BAD_USER",
    errors.InvalidPassword: "BAD_PASSWORD",
    errors.UnknownUser: "UNKNOWN_USER",
    errors.UserExists: "USER_EXISTS",
    errors.TooManyUsers: "TOO_MANY_USERS",
    errors.LastSuperuser: "LAST_SUPERUSER",
    errors.InvalidTokenName: "BAD_TOKEN_NAME",
    errors.UnknownToken: "UNKNOWN_TOKEN",
    errors.TokenExists: "TOKEN_EXISTS",
    errors.TooManyTokens: "TOO_MANY_TOKENS",
    errors.RetriableError: "TRY_AGAIN",
    BrokerReplaced: "TRY_AGAIN",
    errors.TooManyLogins: "TOO_MANY_LOGINS",
    errors.SeveralLeaders: "BAD_REQUEST",
    errors.NotLeader: "NOT_LEADER",
    errors.PartitionUnreadable: "NOT_LEADER",
    errors.NotCoordinator: "NOT_LEADER",
    errors.CoordinatorLoading: "TRY_AGAIN",
    errors.PeerUnreachable: "TRY_AGAIN",
    errors.Throttled: "THROTTLED",
    errors.Undecided: "THROTTLED",
    errors.DiskFull: "DISK_FULL",
    errors.Unavailable: "UNAVAILABLE",
    errors.Damaged: "DAMAGED",
    errors.OffsetsLost: "DAMAGED",
    errors.TableIncomplete: "DAMAGED",
    # Only appends of idempotent producers get these.
    errors.ProducerError: "INTERNAL",
    errors.OutOfOrderSequence: "INTERNAL",
    errors.ProducerFenced: "INTERNAL",
    KeysMoved: "THROTTLED",
    TokenRevoked: "INTERNAL",
    # Text clients have no transactions.
    errors.TransactionFenced: "INTERNAL",
    errors.UnknownProducer: "INTERNAL",
    errors.UnknownTransaction: "INTERNAL",
    errors.InvalidTransactionState: "INTERNAL",
    errors.InvalidTransactionTimeout: "INTERNAL",
    errors.UnreadableBatch: "UNREADABLE",
    # Errors in batches of other protocols. Text clients get `UnreadableBatch` instead.
    CannotDecompress: "UNREADABLE",
    ExpandsTooMuch: "UNREADABLE",
    CorruptBatch: "UNREADABLE",
    InvalidBatch: "UNREADABLE",
    NoTransactions: "UNREADABLE",
    MalformedRecord: "UNREADABLE",
    UnsupportedMagic: "UNREADABLE",
    # These prevent the start, so there is no client to receive them.
    errors.StartupError: "INTERNAL",
    errors.MigrationRefused: "INTERNAL",
    errors.DirectoryInUse: "INTERNAL",
    errors.InvalidConfig: "INTERNAL",
    errors.UnreadableDirectory: "INTERNAL",
    text.CommandError: "BAD_REQUEST",
    text.ProtocolMismatch: MISMATCH_CODE,
    text.UnknownCommand: "UNKNOWN_COMMAND",
    text.MissingArgument: "MISSING_ARGUMENT",
    text.UnexpectedArgument: "UNEXPECTED_ARGUMENT",
    text.BadOffset: "BAD_OFFSET",
    text.BadPartition: "BAD_PARTITION",
    text.BadCount: "BAD_COUNT",
    text.BadLength: "BAD_LENGTH",
    text.BadTime: "BAD_TIME",
    text.BadDuration: "BAD_TIME",
    text.LineTooLong: "LINE_TOO_LONG",
    text.MessageLineTooLong: "MESSAGE_TOO_LARGE",
    text.MissingNewline: "MISSING_NEWLINE",
    text.UnfinishedLine: "UNFINISHED_LINE",
    text.RequestTooSlow: "TIMEOUT",
    text.IdleTooLong: "IDLE",
    text.LoginTooSlow: "NOT_AUTHENTICATED",
    text.TopicReplaced: "UNKNOWN_TOPIC",
}
"""The code of every error class; a test checks that none is missing. docs/reference/text-protocol.md explains them.

Errors that never leave a storage engine have none of their own.
"""

UNEXPECTED = LogMQError("unexpected error in the broker; see its log for details")

OK = b"OK\n"
PONG = b"PONG\n"
BYE = b"BYE\n"
EOF = b"EOF\n"
NONE = b"NONE\n"
END = b"END\n"


def error_line(error: LogMQError, remark: str = "") -> bytes:
    """`ERR <CODE> <reason>`, followed by the remark."""
    reason = " ".join(str(error).split())
    if len(reason) > REASON_SIZE_MAX:
        reason = reason[: REASON_SIZE_MAX - 3] + "..."
    return f"ERR {code_of(error)} {reason}{remark}\n".encode("utf-8", "backslashreplace")


def code_of(error: LogMQError) -> str:
    """The code of the error's class, or of its nearest base class that has one."""
    return next(CODES[kind] for kind in type(error).__mro__ if kind in CODES)


def acks(first_offset: int, offsets: Sequence[int]) -> bytes:
    """An `OK <offset>` line for each of `offsets`, which are relative to `first_offset`."""
    if len(offsets) == 1:
        return b"OK %d\n" % (first_offset + offsets[0])
    if isinstance(offsets, range):
        absolute = tuple(range(first_offset + offsets.start, first_offset + offsets.stop, offsets.step))
    else:
        absolute = tuple([first_offset + offset for offset in offsets])
    return b"OK %d\n" * len(absolute) % absolute


def messages(offsets: Sequence[int], payloads: Sequence[bytes]) -> bytes:
    """A `MESSAGE <offset> <length> <payload>` line for each message."""
    values: list[Any] = [None] * (3 * len(payloads))
    values[::3] = offsets
    values[1::3] = map(len, payloads)
    values[2::3] = payloads
    return b"MESSAGE %d %d %b\n" * len(payloads) % tuple(values)


def job_lines(
    partition: int, token: int, offsets: Sequence[int], attempts: Sequence[int], payloads: Sequence[bytes]
) -> list[bytes]:
    """A `JOB <receipt> <attempt> <length> <payload>` line for each job of a lock."""
    line = b"JOB %d-%%d-%x %%d %%d %%b\n" % (partition, token)
    return list(map(line.__mod__, zip(offsets, attempts, map(len, payloads), payloads, strict=True)))


def end(number: int) -> bytes:
    """`END <number>`, the last line of an answer of several lines."""
    return b"END %d\n" % number
