"""Stores the changes that have no tag of their own, and reads them again.

A release cannot load a row whose tag it does not know, but it ignores extra fields at the end of a row. So all these
changes share one kind of row, `Scanned`. Every release sets a partition's cursor when it loads such a row. A change
that moves no cursor therefore repeats the current one: that of partition 0 if the change concerns the whole queue.
"""

from collections.abc import Callable, Iterator, Mapping
from operator import attrgetter
from typing import Any

from msgspec import Struct
from msgspec.structs import astuple

from logmq.broker.queues.state.changes import (
    AttemptsEnded,
    BundlesNoted,
    ErrorsKept,
    FactsSet,
    Indexed,
    KeysPaused,
    LettersCopied,
    MessagesCopied,
    MessagesRead,
    PartitionNote,
    Paused,
    RequestsAnswered,
    ResultsMoved,
    Searched,
    SettingsCopied,
    SnoozesKept,
    TreesExpired,
    TreesSet,
    Untagged,
    Upgraded,
)
from logmq.broker.queues.state.facts import ROW_FACTS
from logmq.broker.queues.state.runs import Bookmark
from logmq.broker.queues.state.summary import SummaryUpdate
from logmq.broker.queues.state.values import (
    Anchor,
    Block,
    BundlePlace,
    Destination,
    Ending,
    Failure,
    Range,
    SettingsCopy,
    TreePart,
)
from logmq.broker.queues.state.zones import Zone
from logmq.wire.jobs import JobId


class Scanned(Struct, frozen=True, array_like=True, gc=False, tag=4):
    """The stored form of every `Untagged` change. New fields go at the end, with a default.

    A field is explained where it comes from: in `MessagesRead`, in `JobFacts`, or in its note in `_NOTE_FIELDS`.
    """

    queue: int
    partition: int
    cursor: int
    ready: bytes = b""
    delayed: bytes = b""
    dedup_ids: dict[bytes, int] = {}
    failed: dict[int, Failure] = {}
    gaps: list[Range] | None = None
    anchors: list[Anchor] | None = None
    settings: SettingsCopy | None = None
    endings: list[Ending] = []
    results: dict[str, int] = {}
    errors: list[tuple[JobId, str]] = []
    priorities: bytes = b""
    dead_priorities: bytes = b""
    searched: int | None = None
    """Used only by earlier releases."""
    is_paused: bool | None = None
    zones: list[Zone] = []
    crashes: list[JobId] = []
    cancellations: bytes = b""
    moved_results: list[bytes] = []
    snooze_reasons: list[tuple[JobId, str]] = []
    blocks: list[Block] = []
    dedup_jobs: list[JobId | None] = []
    gated: list[int] = []
    conditional: bytes = b""
    dead_conditional: bytes = b""
    deadlines: bytes = b""
    cleared: bytes = b""
    unique_keys: bytes = b""
    lines: bytes = b""
    duplicates_start: int | None = None
    summary: SummaryUpdate | None = None
    batch_limits: bytes = b""
    returns: bytes = b""
    bookmarks: Mapping[int, Bookmark | None] | None = None
    setbacks: bytes = b""
    start_intervals: bytes = b""
    early_retries: bytes = b""
    computed_headers: Mapping[int, bytes] | None = None
    upgraded_ms: int | None = None
    copied_letters: tuple[Destination, dict[int, int]] | None = None
    limit_names: bytes = b""
    limit_keys: bytes = b""
    kept_keys: bytes = b""
    new_members: dict[str, list[int]] = {}
    roots: list[str] = []
    tree_ids: dict[str, dict[bytes, JobId | None]] = {}
    members: bytes = b""
    dead_members: bytes = b""
    last_steps: bytes = b""
    tree_parts: list[TreePart] = []
    expired_tree_ids: list[str] = []
    expired_trees: list[str] = []
    key_pauses: dict[int, int] = {}
    failed_deadlines: bytes = b""
    bundled_range: Range | None = None
    bundles: list[BundlePlace] = []
    copied_end: int = 0
    bundles_end: int = 0
    outdated_bundles_end: int = 0


_NOTE_FIELDS: dict[type[Untagged], tuple[str, ...]] = {
    AttemptsEnded: ("endings",),
    Searched: ("zones",),
    LettersCopied: ("copied_letters",),
    MessagesCopied: ("bundled_range", "bundles", "copied_end"),
    BundlesNoted: ("bundles_end", "outdated_bundles_end"),
    Paused: ("is_paused",),
    KeysPaused: ("key_pauses",),
    SettingsCopied: ("settings",),
    RequestsAnswered: ("results",),
    ResultsMoved: ("moved_results", "duplicates_start", "summary"),
    Indexed: ("blocks",),
    ErrorsKept: ("errors", "crashes"),
    SnoozesKept: ("snooze_reasons",),
    Upgraded: ("upgraded_ms",),
    TreesSet: ("tree_parts",),
    TreesExpired: ("expired_tree_ids", "expired_trees"),
}
"""For each kind of note, the fields of `Scanned` that store the note's own fields, in the same order."""
_SEPARATE_FACTS = [name for name in ROW_FACTS if name not in MessagesRead.__struct_fields__]
"""The facts that are loaded as a `FactsSet`. The others are fields of `MessagesRead`, with the same effect."""

_EMPTY = Scanned(0, 0, 0)
"""Has the default of each field."""
_facts_in = attrgetter(*_SEPARATE_FACTS)
_notes_in = attrgetter(*[name for names in _NOTE_FIELDS.values() for name in names])
_NO_NOTES = _notes_in(_EMPTY)
"""What `_notes_in` returns for a row that stores no note."""


def row_of(change: Untagged, cursor_of: Callable[[int], int]) -> Scanned:
    """Make the `Scanned` row that stores a change.

    A `MessagesRead` has its own cursor. Any other change is a *note*, and its row repeats the current cursor, which
    `cursor_of` returns for a partition.
    """
    if isinstance(change, MessagesRead):
        return Scanned(
            change.queue,
            change.partition,
            change.cursor,
            gaps=change.gaps,
            anchors=change.anchors,
            ready=change.ready,
            delayed=change.delayed,
            failed=change.failed,
            gated=change.gated,
            priorities=change.priorities,
            conditional=change.conditional,
            deadlines=change.deadlines,
            dedup_ids=change.dedup_ids,
            dedup_jobs=change.dedup_jobs,
            new_members=change.new_members,
            roots=change.roots,
            tree_ids=change.tree_ids,
        )

    fields: Mapping[str, Any]
    if isinstance(change, FactsSet):
        fields = change.facts  # `Scanned` has a field with the name of each fact
    else:
        names = _NOTE_FIELDS[type(change)]
        own_values = astuple(change)[-len(names) :]  # the last fields, after the queue and the partition
        fields = dict(zip(names, own_values, strict=True))
    index = change.partition if isinstance(change, PartitionNote) else 0  # a note on the queue uses partition 0
    return Scanned(change.queue, index, cursor_of(index), **fields)


def changes_in(row: Scanned) -> Iterator[Untagged]:
    """Yield the changes that a row stores.

    The first is always a `MessagesRead`, which may only set the cursor. A `FactsSet` follows if the row has facts. Then
    comes each *note*, such as `Paused`, whose fields in the row differ from their defaults.
    """
    queue = row.queue
    yield MessagesRead(
        queue,
        row.partition,
        row.cursor,
        gaps=row.gaps,
        anchors=row.anchors,
        ready=row.ready,
        delayed=row.delayed,
        failed=row.failed,
        gated=row.gated,
        priorities=row.priorities,
        conditional=row.conditional,
        deadlines=row.deadlines,
        dedup_ids=row.dedup_ids,
        dedup_jobs=row.dedup_jobs,
        new_members=row.new_members,
        roots=row.roots,
        tree_ids=row.tree_ids,
    )

    facts = _facts_in(row)
    if any(facts):
        named = zip(_SEPARATE_FACTS, facts, strict=True)
        yield FactsSet(queue, row.partition, {name: packed for name, packed in named if packed})
    if _notes_in(row) == _NO_NOTES:  # a shortcut for the usual row
        return

    for note_type, field_names in _NOTE_FIELDS.items():
        values = [getattr(row, name) for name in field_names]
        defaults = [getattr(_EMPTY, name) for name in field_names]
        if values == defaults:
            continue
        if issubclass(note_type, PartitionNote):
            yield note_type(queue, row.partition, *values)
        else:
            yield note_type(queue, *values)
