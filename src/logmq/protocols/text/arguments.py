"""Parsing the words of a command: topics, partitions, offsets, counts, settings. Pure functions on bytes.

Numbers consist of ASCII digits. The signs, spaces and underscores that Python's `int` accepts are refused.
"""

from collections.abc import Sequence

from logmq.errors import InvalidGroupName, InvalidSetting
from logmq.limits import CONSUME_COUNT_MAX, GROUP_NAME_SIZE_MAX, PARTITION_COUNT_MAX, TIME_MAX_MS
from logmq.model import Format, TopicPartition, check_topic_name
from logmq.protocols.text.errors import (
    BadCount,
    BadLength,
    BadOffset,
    BadPartition,
    BadTime,
    MissingArgument,
    UnexpectedArgument,
    show,
)
from logmq.protocols.text.requests import Edge, Start

OFFSET_MAX = (1 << 63) - 1
"""Offsets are 63 bits wide, as in the Kafka protocol."""

_OFFSET_DIGITS_MAX = 19
_EDGES = {b"earliest": Edge.EARLIEST, b"latest": Edge.LATEST}


def split_words(line: bytes, usage: str, required: Sequence[str], optional_count: int = 0) -> list[bytes]:
    """The words of a line: one for each name in `required`, and at most `optional_count` more.

    Raises: MissingArgument, UnexpectedArgument.
    """
    words = line.split()
    if len(words) < len(required):
        raise MissingArgument(required[len(words)], usage)
    if len(words) > len(required) + optional_count:
        raise UnexpectedArgument(words[len(required) + optional_count], usage)
    return words


def parse_topic(word: bytes) -> str:
    """A topic's name. Raises: InvalidTopicName."""
    return check_topic_name(word.decode("utf-8", "backslashreplace"))


def parse_partition(word: bytes) -> TopicPartition:
    """`topic` (its partition 0) or `topic/partition`. Raises: InvalidTopicName, BadPartition."""
    name, slash, index = word.partition(b"/")
    topic = parse_topic(name)
    if not slash:
        return TopicPartition(topic, 0)
    number = parse_number(index)
    if number is None or number >= PARTITION_COUNT_MAX:
        raise BadPartition(index, PARTITION_COUNT_MAX - 1)
    return TopicPartition(topic, number)


def parse_group(word: bytes) -> str:
    """A consumer group's name. Raises: InvalidGroupName."""
    try:
        name = word.decode()
    except UnicodeDecodeError:
        raise InvalidGroupName(word.decode("utf-8", "backslashreplace")) from None
    if not name.isprintable() or len(word) > GROUP_NAME_SIZE_MAX:
        raise InvalidGroupName(name)
    return name


def parse_number(word: bytes) -> int | None:
    """A decimal number of at most 19 digits; None for anything else."""
    if word.isdigit() and len(word) <= _OFFSET_DIGITS_MAX:
        return int(word)
    return None


def parse_offset(word: bytes) -> int:
    """An offset. Raises: BadOffset."""
    number = parse_number(word)
    if number is not None and number <= OFFSET_MAX:
        return number
    if word.isdigit():
        raise BadOffset(word, f"the largest one is {OFFSET_MAX}")
    if word.startswith(b"-") and word[1:].isdigit():
        raise BadOffset(word, "offsets are not negative")
    raise BadOffset(word, "use a decimal number")


def parse_offsets(words: Sequence[bytes]) -> list[int] | None:
    """Many offsets at once; None unless each is a decimal number of at most 18 digits."""
    if max(map(len, words)) >= _OFFSET_DIGITS_MAX or not b"".join(words).isdigit():
        return None
    try:
        return list(map(int, words))
    except ValueError:  # one of them is empty
        return None


def parse_start(word: bytes) -> Start:
    """An offset, `earliest` or `latest`. Raises: BadOffset."""
    edge = _EDGES.get(word.lower())
    if edge is not None:
        return edge
    if word[:1].isalpha():
        raise BadOffset(word, "use a decimal number, earliest or latest")
    return parse_offset(word)


def parse_count(word: bytes) -> int:
    """The number of messages that a CONSUME asks for. Raises: BadCount."""
    number = parse_number(word)
    if number is None or number > CONSUME_COUNT_MAX:
        raise BadCount(word, CONSUME_COUNT_MAX)
    return number


def parse_partition_count(word: bytes) -> int:
    """A number of partitions; the broker checks whether it is allowed. Raises: BadCount."""
    number = parse_number(word)
    if number is None:
        raise BadCount(word, PARTITION_COUNT_MAX)
    return number


def parse_length(word: bytes) -> int:
    """The number of bytes that follow a WRITE. Raises: BadLength."""
    number = parse_number(word)
    if number is None:
        raise BadLength(word)
    return number


def parse_user(word: bytes) -> str:
    """A user name as typed; whether the user exists is checked later."""
    return word.decode("utf-8", "backslashreplace")


def parse_password(line: bytes, usage: str) -> str:
    """A password: the rest of the line. No answer repeats it. Raises: MissingArgument."""
    if not line:
        raise MissingArgument("<password>", usage)
    return line.decode("utf-8", "surrogateescape")


def parse_expiry(word: bytes) -> int:
    """A time in milliseconds since 1970. Raises: BadTime."""
    number = parse_number(word)
    if number is None or number > TIME_MAX_MS:
        raise BadTime(word)
    return number


def parse_format(text: str) -> Format:
    """The storage format of a new topic. Raises: InvalidSetting."""
    try:
        return Format(text.lower())
    except ValueError:
        raise InvalidSetting("format", f"{show(text.encode())} is not a format; use plain or batch") from None


def parse_settings(words: Sequence[bytes]) -> dict[str, str]:
    """`setting=value` words as a mapping; the broker checks names and values. Raises: InvalidSetting."""
    settings: dict[str, str] = {}
    for word in words:
        name, equals, value = word.decode("utf-8", "backslashreplace").partition("=")
        if not equals or not name:
            raise InvalidSetting(show(word), "write it as setting=value")
        if name in settings:
            raise InvalidSetting(name, "it is given twice; give each setting once")
        settings[name] = value
    return settings
