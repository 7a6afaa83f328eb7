"""Commands of the text protocol as bytes: pure functions, one a command.

Anything that could break out of its line is handled here: topic and group names are checked, and a payload that does
not fit into a line (it contains a newline, or ends in `\\r`, which would be lost) is sent by WRITE, with its length.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

from logmq.errors import (
    InvalidGroupName,
    InvalidPartitionCount,
    InvalidPassword,
    InvalidSetting,
    InvalidTokenName,
    InvalidUserName,
)
from logmq.limits import GROUP_NAME_SIZE_MAX
from logmq.model import check_topic_name
from logmq.values.arguments import check_offset, check_several, payload_bytes
from logmq.wire.acl import Rule

PING = b"PING\n"
TOPICS = b"TOPICS\n"
GROUPS = b"GROUPS\n"
USERS = b"USERS\n"
TOKENS = b"TOKENS\n"
ACLS = b"ACLS\n"

_SPACE_WITHIN = re.compile(r"(?<=\d) +(?=[A-Za-z])|(?<=,) +| +(?=,)")
"""Space that a value may have everywhere but in a command: `7 d`, `compact, delete`."""

type Offset = int | str
"""An offset, or `earliest` or `latest`."""
type Payload = bytes | str
"""The bytes of a message, or text, which is sent as UTF-8."""


def produce(topic: str, partition: int, payloads: Sequence[Payload]) -> bytes:
    """Store payloads in order; one answer each."""
    target = _target(topic, partition)
    encoded = [payload if type(payload) is bytes else payload_bytes(payload, "payload") for payload in payloads]
    prefix = b"PRODUCE " + target + b" "
    if not any(b"\n" in payload or payload.endswith(b"\r") for payload in encoded):
        return prefix + (b"\n" + prefix).join(encoded) + b"\n" if encoded else b""
    return b"".join(
        b"WRITE %b %d\n%b\n" % (target, len(payload), payload)
        if b"\n" in payload or payload.endswith(b"\r")
        else b"%b%b\n" % (prefix, payload)
        for payload in encoded
    )


def send(topic: str, partition: int, payload: bytes) -> bytes:
    """Store one payload, in a topic that becomes a batch topic if it is new."""
    _target(topic, partition)
    start = b"SEND %b/%d" % (topic.encode(), partition)  # without a partition, the broker would choose one
    return b"%b length=%d\n%b\n" % (start, len(payload), payload)


def batches(payloads: Iterable[Payload], size_max: int, count_max: int) -> Iterator[list[Payload]]:
    """Split payloads into runs of about `size_max` bytes and at most `count_max` payloads, at least one each."""
    check_several(payloads, "produce_many")
    batch: list[Payload] = []
    size = 0
    for payload in payloads:
        batch.append(payload)
        size += len(payload)
        if size >= size_max or len(batch) >= count_max:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def consume(topic: str, partition: int, offset: Offset, count: int | None = None) -> bytes:
    """Read the first message at or after an offset, or up to `count` messages from there on."""
    counted = b"" if count is None else b" %d" % count
    return b"CONSUME %b %b%b\n" % (_target(topic, partition), _offset(offset), counted)


def follow(topic: str, partition: int, offset: Offset) -> bytes:
    """Read messages from an offset on as they become durable, until a line is sent."""
    return b"FOLLOW %b %b\n" % (_target(topic, partition), _offset(offset))


def create(topic: str, partition_count: int | None, settings: Mapping[str, str | int]) -> bytes:
    """Create a topic."""
    words = ["CREATE", check_topic_name(topic)]
    if partition_count is not None:
        words.append(str(_partition_count(partition_count)))
    return _line(words + _assignments(settings))


def alter(topic: str, partition_count: int | None, settings: Mapping[str, str | int]) -> bytes:
    """Change a topic's settings (`default` resets one) and add partitions."""
    words = ["ALTER", check_topic_name(topic)]
    if partition_count is not None:
        words.append(f"partitions={_partition_count(partition_count)}")
    return _line(words + _assignments(settings))


def describe(topic: str) -> bytes:
    """Show a topic's settings and partitions."""
    return _line(["DESCRIBE", check_topic_name(topic)])


def drop(topic: str) -> bytes:
    """Delete a topic with all its messages."""
    return _line(["DROP", check_topic_name(topic)])


def commit(group: str, topic: str, partition: int, offset: int) -> bytes:
    """Commit a group's offset."""
    return b"COMMIT %b %b %b\n" % (check_group(group), _target(topic, partition), _offset(offset))


def committed(group: str, topic: str, partition: int) -> bytes:
    """Ask for a group's committed offset."""
    return b"COMMITTED %b %b\n" % (check_group(group), _target(topic, partition))


def group(name: str) -> bytes:
    """Describe a group."""
    return b"GROUP %b\n" % check_group(name)


def forget(group: str) -> bytes:
    """Delete a group and its committed offsets."""
    return b"FORGET %b\n" % check_group(group)


def add_user(name: str, password: str, *, superuser: bool) -> bytes:
    """Add a user."""
    return _with_password(f"ADDUSER {_word('user', name)} {'superuser' if superuser else 'user'}", password)


def set_password(name: str, password: str) -> bytes:
    """Change a user's password."""
    return _with_password(f"PASSWORD {_word('user', name)}", password)


def drop_user(name: str) -> bytes:
    """Delete a user and its tokens."""
    return _line(["DROPUSER", _word("user", name)])


def add_token(user: str, name: str, expires_ms: int | None) -> bytes:
    """Create a token."""
    expiry = [] if expires_ms is None else [str(expires_ms)]
    return _line(["ADDTOKEN", _word("user", user), _word("token", name), *expiry])


def drop_token(user: str, name: str) -> bytes:
    """Revoke a token."""
    return _line(["DROPTOKEN", _word("user", user), _word("token", name)])


def _with_password(command: str, password: str) -> bytes:
    if not password or not password.isprintable():
        raise InvalidPassword("a password must not be empty or contain unprintable characters")
    return f"{command} {password}\n".encode()


def _word(what: str, text: str) -> str:
    if not _is_word(text):
        raise InvalidUserName(text) if what == "user" else InvalidTokenName(text)
    return text


def add_acl(rule: Rule) -> bytes:
    """Add an access rule."""
    return f"ACL add {rule}\n".encode()


def remove_acl(rule: Rule) -> bytes:
    """Remove an access rule."""
    return f"ACL remove {rule}\n".encode()


def _line(words: list[str]) -> bytes:
    return " ".join(words).encode() + b"\n"


def _target(topic: str, partition: int) -> bytes:
    check_topic_name(topic)
    if partition < 0:
        raise ValueError(f"partition must be 0 or more, not {partition}")
    return topic.encode() if partition == 0 else b"%b/%d" % (topic.encode(), partition)


def _offset(offset: Offset) -> bytes:
    return str(check_offset(offset)).encode()


def check_group(group: str) -> bytes:
    """Encode a group's name, which must be one word. Raises: InvalidGroupName."""
    encoded = group.encode(errors="replace")
    if not 1 <= len(encoded) <= GROUP_NAME_SIZE_MAX or not group.isprintable() or " " in group:
        raise InvalidGroupName(group)
    return encoded


def _partition_count(count: int) -> int:
    if count < 1:
        raise InvalidPartitionCount(count, "a topic needs at least one partition")
    return count


def _assignments(settings: Mapping[str, str | int]) -> list[str]:
    words = []
    for name, value in settings.items():
        if not _is_word(name) or "=" in name:
            raise InvalidSetting(name, "a setting's name is one word without '='")
        word = _SPACE_WITHIN.sub("", str(value).strip())
        if not _is_word(word):
            raise InvalidSetting(name, f"{value!r} is not one word")
        words.append(f"{name}={word}")
    return words


def _is_word(text: str) -> bool:
    return bool(text) and text.isprintable() and " " not in text
