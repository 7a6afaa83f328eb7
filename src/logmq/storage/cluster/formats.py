"""What the cluster engine stores, byte by byte.

In the key store, under the cluster's prefix:

    brokers/<incarnation>     JSON: node id, address, version; exists while that process lives
    joining/...               the brokers that want to join, see metadata/applicants.py
    drains/<incarnation>      marks a broker that is to lead nothing; empty, or `stopping`
    suspects/<incarnation>    marks a broker that seems to have crashed, see membership/eviction.py
    stalled/<incarnation>     marks a broker that cannot reach the object store, see membership/store_outage.py
    problems/ and requests/<incarnation>      what a broker reports about itself, see monitoring/reports.py
    moved                     empty; written whenever lanes change hands, so that brokers can watch for that
    lanes/<lane>              the lane's head (`Head`), which only transactions change
    changes/<incarnation>     identifies that broker's last change of topics or entries, see metadata/meta.py
    secret                    32 random bytes that the brokers of the cluster share
    topics/<name>, counters, entries/<kind>/<key>    see metadata/meta.py
    catalog/...               see metadata/catalog.py
    holds/...                 suspends garbage collection, see recovery/backup.py and metadata/doubts.py
    recovering/<token>        the lock of a recovery, see recovery/restoring.py

In the object store:

    wal/<incarnation>/<number>         one commit, with the records for all lanes that the incarnation leads
    checkpoints/<incarnation>/<number> lanes that the incarnation led, each in its state after some commit
    segments/<incarnation>/...         bytes of one log, collected from many commits, and index pages; see log/names.py
    unswept/<incarnation>/<block>      marks segments that garbage collection has yet to look at
    packs/<incarnation>/<number>       bytes of many small logs, collected from many commits
    cluster                            the cluster that the objects belong to, see metadata/identity.py
    acknowledged/<incarnation>/<number>    what the KV store must know, see log/head_notes.py
    catalog/...                        a copy of the metadata, see metadata/catalog.py
    keys/<log id>/...                  the index of a log's keys, see log/key_objects.py
    probe/<name>                       exists for a moment, to test whether the store can be written

An incarnation is one start of a broker. It numbers its objects, so no name is used twice. The objects of `wal/` and
`checkpoints/`, and pages:

    +-------+-------------+------------+-----------------+------+
    | magic | header size | header crc | header, msgpack | body |
    | 4     | u32         | u32        |                 |      |
    +-------+-------------+------------+-----------------+------+

              magic          header            body
    wal/      LMQ2           list of Section   the bytes of each log's records, one after another
    checkpo.. LMC3           LanesCheckpoint   a LaneSnapshot in msgpack for each lane, one after another
    page      LMI1           list of Extent    none; above level 0 the header is a list of Page

Stored commits may also have the magic LMQ1, with the same layout. Checkpoints of format 2 have LMC1 or LMC2.

Only the chain head -> object -> previous object -> ... -> checkpoint -> pages defines what a lane contains.
Integers are big-endian, checksums are CRC32C.
"""

import struct
from collections.abc import Collection, Sequence

import msgspec

from logmq.model import Format
from logmq.records.checksum import crc32c
from logmq.storage.compaction.due import Compacted
from logmq.storage.engine import Appended, ProducerBatch
from logmq.storage.expiry import ClockJumps
from logmq.storage.producers import Remembered
from logmq.storage.transactions import LogTransactions

FORMAT = 3
"""The version of these formats. A new format takes the protocol number of its release, see metadata/upgrade.py.

1   one leader for all lanes, and all lanes in each checkpoint; also meant by a mark without a version
2   a leader for each lane, whose checkpoints say what its lanes need
3   the index of old records is in pages, outside the checkpoints
"""
OLDEST_FORMAT = 2
"""The oldest format that this version reads."""

LANE_COUNT = 64
"""The number of lanes over which partitions are spread by their log ids; fixed for the life of a cluster."""
FIRST_LANE = 0
"""The lane whose leader does the work that only one broker of the cluster should do."""

_MAGIC = b"LMQ2"
_MAGICS = (b"LMQ1", _MAGIC)
_CHECKPOINT_MAGIC = b"LMC3"
_CHECKPOINT_MAGICS = (b"LMC1", b"LMC2", _CHECKPOINT_MAGIC)
_PAGE_MAGIC = b"LMI1"
_PREFIX = struct.Struct(">4sII")
PREFIX_SIZE = _PREFIX.size

BROKERS = "brokers/"
CHANGES = "changes/"
DRAINS = "drains/"
STOPPING = b"stopping"
SUSPECTS = "suspects/"
STALLED = "stalled/"
HOLDS = "holds/"
MOVED = "moved"
LANES = "lanes/"
SECRET = "secret"
TOPICS = "topics/"
ENTRIES = "entries/"
COUNTERS = "counters"
WAL = "wal/"
CHECKPOINTS = "checkpoints/"
SEGMENTS = "segments/"
PACKS = "packs/"
UNSWEPT = "unswept/"
ACKNOWLEDGED = "acknowledged/"


class Head(msgspec.Struct, frozen=True, array_like=True):
    """A lane's last commit, and the broker that may add more."""

    term: int
    """How often the lane has changed hands."""
    owner: str
    """The incarnation that may commit."""
    commit_number: int = 0
    """The lane's last commit; they are numbered from 1."""
    object: str | None = None
    """The object that holds that commit."""
    checkpoint: str | None = None


class Extent(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Adjacent records of one log in an object, with the offsets `[first_offset, next_offset)`.

    An extent without bytes, and without an object, stands for offsets that the log skipped.
    """

    first_offset: int
    next_offset: int
    object: str
    position: int
    size: int
    crc: int
    timestamp_ms: int
    span: tuple[int, int] | None = None
    """The first and next offset of its whole segment, if that has other extents too."""

    @property
    def segment_offsets(self) -> tuple[int, int]:
        """The first and next offset within which all extents of its segment lie."""
        return self.span or (self.first_offset, self.next_offset)

    @property
    def earliest_ms(self) -> int:
        """The timestamp, under the name that a `Page` has for its earliest one."""
        return self.timestamp_ms


class Totals(msgspec.Struct, frozen=True, array_like=True):
    """Sums over a part of a log's index."""

    size: int = 0
    """Bytes of records."""
    extent_count: int = 0
    gap_count: int = 0
    """Extents without bytes."""
    object_count: int = 0
    """Segments and pages."""


class Page(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Refers to the object that indexes the offsets `[first_offset, next_offset)` of a log, see log/pages.py."""

    first_offset: int
    next_offset: int
    object: str
    object_size: int
    crc: int
    """The checksum of the whole object."""
    level: int
    """0 if the object lists extents; otherwise it lists pages of the level below."""
    earliest_ms: int
    timestamp_ms: int
    """The lowest and the highest `timestamp_ms` of the extents below it."""
    totals: Totals
    date_change_count: int
    """How many of the log's `date_changes` the times in the object already include."""

    @property
    def size(self) -> int:
        """Bytes of the records below it, as `Extent.size`."""
        return self.totals.size


type Entry = Extent | Page


class DateChange(msgspec.Struct, frozen=True, array_like=True):
    """The system clock was moved by `change_ms`, to `now_ms`. Times in older pages follow it when they are read."""

    change_ms: int
    now_ms: int
    floor_ms: int
    """No time is moved back further than this, so that times keep their order."""


class PagedIndex(msgspec.Struct, frozen=True, array_like=True):
    """The part of a log's index that is in pages, with all that periodic work needs to know without reading them."""

    root: Page
    totals: Totals
    """The root's totals without what was trimmed; they may be too high while `first` is None."""
    first: Extent | None
    """The extent in which the log starts; None from a trim until it has been looked up."""
    unerased: list[Extent]
    """The extents that erasure has yet to move, in order. They include all that are not in segments."""
    date_changes: list[DateChange]


class Piece(msgspec.Struct, frozen=True, array_like=True):
    """Records that a commit appended to one log. `position` counts from the end of the header."""

    log_id: int
    first_offset: int
    next_offset: int
    position: int
    size: int
    crc: int
    timestamp_ms: int


class ProducerMark(msgspec.Struct, frozen=True, array_like=True):
    """A batch of an idempotent producer, recorded so that it is recognised when it is sent again."""

    log_id: int
    producer_id: int
    epoch: int
    base_sequence: int
    record_count: int
    first_offset: int
    next_offset: int
    timestamp_ms: int
    role: int = 0
    """A `Role`; 0 in objects of older versions."""
    decision: int = 0
    """The number that ties the batch to one transaction (`ProducerBatch.decision`); 0 in objects of older versions."""

    @classmethod
    def of(cls, log_id: int, batch: ProducerBatch, appended: Appended) -> ProducerMark:
        """The mark for a batch that was appended to a log."""
        return cls(log_id, *batch[:4], *appended, batch.role, batch.decision)


class LogLabel(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Where a log belonged when it got its first records. A recovery needs it for an older catalog (stray_logs.py)."""

    topic: str
    index: int
    partition_count: int
    format: Format
    is_copy: bool
    """Whether a conversion has copied these records from a plain log."""


class Section(msgspec.Struct, array_like=True):
    """One lane's part of a commit. `previous` is the object that holds the lane's previous commit."""

    lane: int
    commit_number: int
    previous: str | None
    pieces: list[Piece] = []
    marks: list[ProducerMark] = []
    trims: dict[int, int] = {}
    """New log start offsets, by log id."""
    drops: list[int] = []
    """Logs that were dropped."""
    term: int = 0
    """The lane's term; 0 in objects of older versions."""
    metadata_version: int = 0
    """A version of the metadata that the catalog had before this was written; 0 in objects of older versions."""
    labels: dict[int, LogLabel] = {}
    """Labels for the logs in `pieces` that had none, by log id."""


class LogSnapshot(msgspec.Struct, frozen=True, array_like=True):
    """A log at a checkpoint."""

    log_id: int
    start_offset: int
    next_offset: int
    last_append_ms: int
    extents: list[Extent]
    producers: list[tuple[int, int, list[Remembered]]]
    transactions: LogTransactions | None = None
    decisions: dict[int, int] = {}
    """The number of each producer's last decision on a transaction; empty in objects of older versions."""
    compacted: Compacted | None = None
    """The state of the log's compaction; None if it has had none, and in objects of older versions."""
    paged: PagedIndex | None = None
    """The index of the records before `extents`; always None in format 2."""
    label: LogLabel | None = None
    """The log's label; None in objects of older versions, and then until the log's next records."""
    clock_jumps: ClockJumps | None = None
    """How the clock was set forward since the log has had records; None if it was not. Older versions ignore it."""


class LaneSnapshot(msgspec.Struct, frozen=True, array_like=True):
    """The state of a lane after its commit `commit_number`."""

    lane: int
    commit_number: int
    logs: list[LogSnapshot]


class CheckpointLane(msgspec.Struct, frozen=True, array_like=True):
    """The place of a lane in a checkpoint. `position` counts from the end of the header."""

    lane: int
    term: int
    """The lane's term when the checkpoint was written."""
    position: int
    size: int
    crc: int
    objects: list[str]
    """The objects that the snapshot names. The lane also needs the segments and pages below its root pages."""


class LanesCheckpoint(msgspec.Struct, frozen=True, array_like=True):
    """Lanes of one broker, and what garbage collection needs to know about its objects (maintenance/garbage.py)."""

    lanes: list[CheckpointLane]
    given: dict[str, int]
    """The highest number that the incarnation had used for an object of each kind before it read the first lane."""
    under_way: list[str]
    """The objects of commits that were in progress at that moment."""
    format: int = OLDEST_FORMAT
    metadata_version: int = 0
    """As in a `Section`."""


class MalformedObject(Exception):
    """An object does not contain what its name says, or does not match its checksum."""


_HEAD = msgspec.msgpack.Decoder(Head)
_SECTIONS = msgspec.msgpack.Decoder(list[Section])
_CHECKPOINT = msgspec.msgpack.Decoder(LanesCheckpoint)
_EXTENTS = msgspec.msgpack.Decoder(list[Extent])
_PAGES = msgspec.msgpack.Decoder(list[Page])
_SNAPSHOT = msgspec.msgpack.Decoder(LaneSnapshot)


def lane_of(log_id: int) -> int:
    """The lane of a log. Ids are consecutive, so logs are spread evenly."""
    return log_id % LANE_COUNT


def head_key(lane: int) -> str:
    """The key of a lane's head."""
    return f"{LANES}{lane:04d}"


def encode_head(head: Head) -> bytes:
    """A head as the value of its key."""
    return msgspec.msgpack.encode(head)


def decode_head(value: bytes) -> Head:
    """The head in a key's value."""
    return _HEAD.decode(value)


def successor(head: Head | None, owner: str) -> Head:
    """The lane's head under a new owner; `head` is None if the lane never had one."""
    if head is None:
        return Head(1, owner)
    return Head(head.term + 1, owner, head.commit_number, head.object, head.checkpoint)


def encode_header(sections: Sequence[Section]) -> bytes:
    """The beginning of an object of `wal/`, which its body follows."""
    return _with_prefix(_MAGIC, msgspec.msgpack.encode(list(sections)))


def _with_prefix(magic: bytes, header: bytes) -> bytes:
    return _PREFIX.pack(magic, len(header), crc32c(header)) + header


def header_size(start: bytes) -> int:
    """The size of an object's header, from the object's first bytes. Raises: MalformedObject."""
    if len(start) < PREFIX_SIZE or start[:4] not in (*_MAGICS, *_CHECKPOINT_MAGICS, _PAGE_MAGIC):
        raise MalformedObject("neither an object of the log nor a checkpoint")
    return int(_PREFIX.unpack_from(start)[1])


def _header(start: bytes, magics: Collection[bytes]) -> tuple[bytes, int]:
    size = header_size(start)
    header = start[PREFIX_SIZE : PREFIX_SIZE + size]
    if start[:4] not in magics or len(header) != size or crc32c(header) != _PREFIX.unpack_from(start)[2]:
        raise MalformedObject("the header does not match its checksum")
    return header, PREFIX_SIZE + size


def decode_header(start: bytes) -> tuple[list[Section], int]:
    """The sections of an object, and where its body begins. Raises: MalformedObject."""
    header, body = _header(start, _MAGICS)
    return _SECTIONS.decode(header), body


def encode_checkpoint(checkpoint: LanesCheckpoint, snapshots: Sequence[bytes]) -> bytes:
    """An object of `checkpoints/`. `snapshots` are encoded, in the order of `checkpoint.lanes`."""
    header = _with_prefix(_CHECKPOINT_MAGIC, msgspec.msgpack.encode(checkpoint))
    return b"".join((header, *snapshots))


def decode_checkpoint(start: bytes) -> tuple[LanesCheckpoint, int]:
    """A checkpoint's header, and where the object's body begins. Raises: MalformedObject."""
    header, body = _header(start, _CHECKPOINT_MAGICS)
    return _CHECKPOINT.decode(header), body


def encode_page(entries: Sequence[Entry]) -> bytes:
    """The object of a page."""
    return _with_prefix(_PAGE_MAGIC, msgspec.msgpack.encode(entries))


def decode_page(data: bytes, page: Page) -> Sequence[Entry]:
    """The entries in the object of a page. Raises: MalformedObject."""
    if crc32c(data) != page.crc:
        raise MalformedObject(f"{page.object} does not match its checksum")
    header, _ = _header(data, [_PAGE_MAGIC])
    return _PAGES.decode(header) if page.level else _EXTENTS.decode(header)


def encode_snapshot(snapshot: LaneSnapshot) -> bytes:
    """A lane for a checkpoint's body."""
    return msgspec.msgpack.encode(snapshot)


def decode_snapshot(data: bytes, crc: int) -> LaneSnapshot:
    """The lane that `encode_snapshot` encoded. Raises: MalformedObject."""
    if crc32c(data) != crc:
        raise MalformedObject("the checkpoint does not match its checksum")
    return _SNAPSHOT.decode(data)
