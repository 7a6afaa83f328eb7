"""What the files of a data directory are called.

    orders.log                              partition 0, first segment
    orders@3.log                            partition 3, first segment
    orders@3+00000000001073741824.log       partition 3, the segment that begins at this offset
    orders@3+00000000001073741824.index     its index
    orders@3+00000000001073750000.torn      doubtful bytes from this offset on, set aside at a start
    __logmq_schedules.mirror                a copy of an internal table's segments, written as mirror.new
    journal.1  checkpoint  date  reserve    not topics: their names do not end in .log or .index
    compacted  compaction  compaction.records  compaction.boundaries  backup  restoring  seal  unconfirmed  the same

`@`, `+` and `~` cannot occur in a topic name, so no two logs share a file name. The file of a topic's first segment
always has the topic's whole name. If the longest of its other names would exceed the 255 bytes of a file name, they all
have the first letters of the topic and a digest of it instead: `<200 letters>~<16 hex digits>`.
"""

import re
from collections.abc import Container

from msgspec import Struct

from logmq.model import TopicPartition

BACKUP = "backup"
CHECKPOINT = "checkpoint"
CHECKPOINT_NEW = "checkpoint.new"
COMPACTED = "compacted"
COMPACTED_NEW = "compacted.new"
COMPACTION = "compaction"
COMPACTION_RECORDS = "compaction.records"
COMPACTION_BOUNDARIES = "compaction.boundaries"
DATE = "date"
DATE_JUMPS = "date.jumps"
META = "meta.sqlite"
MIRROR_NEW = "mirror.new"
RESERVE = "reserve"
RESTORING = "restoring"
RESTORING_HEADING = b"LogMQ is restoring these files\n"
"""The first line of that file."""
SEAL = "seal"
UNCONFIRMED = "unconfirmed"

_TOPIC_SIZE_MAX = 255 - len("@9999+00000000000000000000.index")
_SHORTENED_SIZE = 200
_SEGMENT = re.compile(
    r"(?P<topic>[A-Za-z0-9._-]+(?:~[0-9a-f]{16})?)(?:@(?P<index>\d+))?(?:\+(?P<base>\d{20}))?"
    r"\.(?:(?P<kind>log|index)|(?<=\d{20}\.)(?P<torn>torn)(?:\.\d+)?)"
)
_JOURNAL = re.compile(r"journal\.(\d+)")


class SegmentName(Struct, frozen=True):
    """The parts of the name of a log's file, whose kind is `log`, `index` or `torn`.

    `stored` is what `stored_partition` returns for its partition.
    """

    stored: TopicPartition
    base_offset: int
    kind: str


def stored_partition(partition: TopicPartition) -> TopicPartition:
    """A partition with its topic's name as it appears in file names."""
    return TopicPartition(_shortened(partition.topic), partition.index)


def _shortened(topic: str) -> str:
    if len(topic) <= _TOPIC_SIZE_MAX:
        return topic
    from hashlib import blake2b  # noqa: PLC0415 - hardly any name is so long

    return f"{topic[:_SHORTENED_SIZE]}~{blake2b(topic.encode(), digest_size=8).hexdigest()}"


def log_name(partition: TopicPartition, base_offset: int) -> str:
    """The file of the segment that begins at `base_offset`."""
    return _stem(partition, base_offset) + ".log"


def index_name(partition: TopicPartition, base_offset: int) -> str:
    """The file of that segment's index."""
    return _stem(partition, base_offset) + ".index"


def mirror_name(partition: TopicPartition) -> str:
    """The file with a copy of an internal table's segments."""
    return _stem(partition, 0) + ".mirror"


def _stem(partition: TopicPartition, base_offset: int) -> str:
    if partition.index == 0 and base_offset == 0:
        return partition.topic
    topic = _shortened(partition.topic)
    stem = topic if partition.index == 0 else f"{topic}@{partition.index}"
    return stem if base_offset == 0 else f"{stem}+{base_offset:020d}"


def torn_name(partition: TopicPartition, offset: int, attempt: int = 1) -> str:
    """The file for bytes that were set aside at `offset`; later attempts are for when there is one already."""
    topic = _shortened(partition.topic) + (f"@{partition.index}" if partition.index else "")
    return f"{topic}+{offset:020d}.torn" + (f".{attempt}" if attempt > 1 else "")


def unused_torn_name(partition: TopicPartition, offset: int, taken: Container[str]) -> str:
    """The first `torn_name` that is not taken."""
    attempt = 1
    while (name := torn_name(partition, offset, attempt)) in taken:
        attempt += 1
    return name


def parse_segment(name: str) -> SegmentName | None:
    """Parse the name of a log's file; None for any other file."""
    match = _SEGMENT.fullmatch(name)
    if match is None:
        return None
    stored = TopicPartition(_shortened(match["topic"]), int(match["index"] or 0))
    return SegmentName(stored, int(match["base"] or 0), match["kind"] or match["torn"])


def is_torn(name: str) -> bool:
    """Whether a file has bytes that were set aside."""
    parsed = parse_segment(name)
    return parsed is not None and parsed.kind == "torn"


def topic_of(name: str) -> str:
    """The topic whose log or index this is; empty if the name has only a part of it."""
    match = _SEGMENT.fullmatch(name)
    return "" if match is None or "~" in match["topic"] else match["topic"]


def journal_name(number: int) -> str:
    """The name of the journal file with this number."""
    return f"journal.{number}"


def parse_journal(name: str) -> int | None:
    """The number in the name of a journal file; None for any other file."""
    match = _JOURNAL.fullmatch(name)
    return int(match[1]) if match else None
