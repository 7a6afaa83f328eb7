"""What a client can ask for, as the parser hands it on.

`ProduceMessages` and `Consume` stand for whole runs of lines.
"""

from collections.abc import Mapping
from enum import Enum
from typing import ClassVar

from msgspec import Struct

from logmq.errors import LogMQError
from logmq.model import Format, TopicPartition
from logmq.wire.acl import Rule


class Edge(Enum):
    """An end of a partition, named instead of its offset."""

    EARLIEST = "earliest"
    """The log start offset."""
    LATEST = "latest"
    """The high watermark: the offset of the next message."""


type Start = int | Edge


class Request(Struct, frozen=True):
    """The base of all requests."""

    command: ClassVar[str]
    """The command in the metrics and in the table of commands; a WRITE is a PRODUCE. `Blank` has none."""

    def __repr__(self) -> str:
        shown = [f"{name}={getattr(self, name)!r}" for name in self.__struct_fields__ if name != "password"]
        return f"{type(self).__name__}({', '.join(shown)})"


class ProduceMessages(Request, frozen=True):
    """Append the messages of successive PRODUCE lines (or of one WRITE).

    `payloads[i]` are the messages for `partitions[i]`, in order. `order` holds an `i` for each line, or is None when
    there is only one partition. `size` counts the bytes of the lines.
    """

    command = "PRODUCE"
    partitions: list[TopicPartition]
    payloads: list[list[bytes]]
    order: list[int] | None
    size: int


class Consume(Request, frozen=True):
    """Read one message for each of `offsets`: successive CONSUME lines of one partition."""

    command = "CONSUME"
    partition: TopicPartition
    offsets: list[int]


class ConsumeEdge(Request, frozen=True):
    """Read the message at an edge of the partition."""

    command = "CONSUME"
    partition: TopicPartition
    edge: Edge


class ConsumeMany(Request, frozen=True):
    """Read up to `count` messages."""

    command = "CONSUME"
    partition: TopicPartition
    start: Start
    count: int


class Follow(Request, frozen=True):
    """Read from `start` on, and new messages as they arrive, until the client sends a line."""

    command = "FOLLOW"
    partition: TopicPartition
    start: Start


class Send(Request, frozen=True):
    """Append a message with a key or job headers. Without an `index`, the broker chooses its partition."""

    command = "SEND"
    topic: str
    index: int | None
    key: bytes | None
    headers: tuple[tuple[str, bytes], ...]
    message: bytes


class AnnouncedWrite(Struct, frozen=True):
    """A WRITE, or a SEND with a length. The bytes and a newline follow."""

    target: TopicPartition | Send
    length: int


class QueueRequest(Request, frozen=True):
    """The base of the requests for a group's queue."""

    group: str
    topic: str


class Take(QueueRequest, frozen=True):
    """Take one job, or up to `count`. `worker` is empty if the client has named none."""

    command = "TAKE"
    count: int | None
    wait_ms: int
    lock_ms: int | None
    worker: str
    is_base64: bool


class Done(QueueRequest, frozen=True):
    """Finish a job."""

    command = "DONE"
    receipt: str


class Retry(QueueRequest, frozen=True):
    """Report that a job has failed and should run again."""

    command = "RETRY"
    receipt: str
    delay_ms: int | None
    reason: str


class Reject(QueueRequest, frozen=True):
    """Fail a job."""

    command = "REJECT"
    receipt: str
    reason: str


class Extend(QueueRequest, frozen=True):
    """Start the lock of a job again."""

    command = "EXTEND"
    receipt: str
    lock_ms: int | None


class Cancel(QueueRequest, frozen=True):
    """Drop a job that is not running."""

    command = "CANCEL"
    job: str


class CreateTopic(Request, frozen=True):
    """Create a topic; a `partition_count` of None means the broker's default."""

    command = "CREATE"
    topic: str
    partition_count: int | None
    overrides: Mapping[str, str]
    format: Format | None = None


class AlterTopic(Request, frozen=True):
    """Change a topic's settings or add partitions."""

    command = "ALTER"
    topic: str
    partition_count: int | None
    overrides: Mapping[str, str]


class ListTopics(Request, frozen=True):
    """List the topics."""

    command = "TOPICS"


class DescribeTopic(Request, frozen=True):
    """Show a topic's settings and partitions."""

    command = "DESCRIBE"
    topic: str


class DropTopic(Request, frozen=True):
    """Delete a topic and all its messages."""

    command = "DROP"
    topic: str


class Commit(Request, frozen=True):
    """Store the offset that a group has reached in a partition."""

    command = "COMMIT"
    group: str
    partition: TopicPartition
    offset: int


class GetCommitted(Request, frozen=True):
    """Show the offset that a group has committed for a partition."""

    command = "COMMITTED"
    group: str
    partition: TopicPartition


class ListGroups(Request, frozen=True):
    """List the groups."""

    command = "GROUPS"


class DescribeGroup(Request, frozen=True):
    """Show a group's members, committed offsets and lag."""

    command = "GROUP"
    group: str


class DeleteGroup(Request, frozen=True):
    """Delete a group and all its committed offsets."""

    command = "FORGET"
    group: str


class ListRules(Request, frozen=True):
    """List the access rules."""

    command = "ACLS"


class ChangeRule(Request, frozen=True):
    """Add or remove an access rule."""

    command = "ACL"
    rule: Rule
    removes: bool


class Authenticate(Request, frozen=True):
    """Log in."""

    command = "AUTH"
    user: str
    password: str


class ListUsers(Request, frozen=True):
    """List the users."""

    command = "USERS"


class AddUser(Request, frozen=True):
    """Add a user."""

    command = "ADDUSER"
    user: str
    superuser: bool
    password: str


class SetPassword(Request, frozen=True):
    """Change a user's password."""

    command = "PASSWORD"
    user: str
    password: str


class DropUser(Request, frozen=True):
    """Delete a user and its tokens."""

    command = "DROPUSER"
    user: str


class ListTokens(Request, frozen=True):
    """List the tokens."""

    command = "TOKENS"


class AddToken(Request, frozen=True):
    """Create a token for a user, valid until `expires_ms`; None means that it does not expire."""

    command = "ADDTOKEN"
    user: str
    name: str
    expires_ms: int | None


class DropToken(Request, frozen=True):
    """Revoke a token."""

    command = "DROPTOKEN"
    user: str
    name: str


class Ping(Request, frozen=True):
    """Check that the broker answers."""

    command = "PING"


class NameProtocol(Request, frozen=True):
    """Check that the broker serves clients with this protocol number."""

    command = "PROTOCOL"
    number: int


class Help(Request, frozen=True):
    """List the commands."""

    command = "HELP"


class Quit(Request, frozen=True):
    """Close the connection."""

    command = "QUIT"


class Blank(Request, frozen=True):
    """An empty line: it ends a FOLLOW and is ignored otherwise."""


class Invalid(Request, frozen=True):
    """A line that cannot be executed, and why."""

    command = "INVALID"
    error: LogMQError
    ends_connection: bool = False
    """Set if nobody can tell where the next command begins."""
