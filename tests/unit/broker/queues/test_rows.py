"""The changes that are stored as `Scanned`, as this release and 23754b51 write and read them."""

import msgspec

from logmq.broker.queues.state import changes
from logmq.broker.queues.state.changes import MessagesRead, PartitionNote, QueueNote, Untagged
from logmq.broker.queues.state.runs import Bookmark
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
from logmq.broker.queues.storing.log_format import decode_row
from logmq.broker.queues.storing.rows import changes_in, row_of
from logmq.wire.jobs import JobId, Outcome

CURSORS = {0: 10, 2: 20}
JOB = JobId(2, 4)

WRITTEN_BY_23754B51 = [
    (
        MessagesRead(
            queue=7,
            partition=2,
            cursor=30,
            gaps=[Range(3, 4)],
            anchors=[Anchor(1, 99)],
            ready=b"r",
            delayed=b"d",
            failed={9: Failure(1, "bad", 6)},
            priorities=b"p",
            dedup_ids={b"i": 5},
        ),
        "dc00160407021ec40172c4016481c401690581099301a3626164069192030491920163c0908090c40170c400c0c09090c40090",
    ),
    (
        changes.Searched(7, 2, [Zone(20, 25, 0, 5, True, False)]),
        "dc001604070214c400c4008080c0c0c0908090c400c400c0c0919614190005c3c290c40090",
    ),
    (
        changes.AttemptsEnded(7, 2, [Ending(8, 4, Outcome.RETRY, 6)]),
        "dc001604070214c400c4008080c0c0c09194080402068090c400c400c0c09090c40090",
    ),
    (changes.FactsSet(7, 2, {"cancellations": b"c"}), "dc001604070214c400c4008080c0c0c0908090c400c400c0c09090c4016390"),
    (
        changes.FactsSet(7, 2, {"dead_priorities": b"p"}),
        "dc001604070214c400c4008080c0c0c0908090c400c40170c0c09090c40090",
    ),
    (changes.Paused(7, True), "dc00160407000ac400c4008080c0c0c0908090c400c400c0c39090c40090"),
    (changes.Paused(7, False), "dc00160407000ac400c4008080c0c0c0908090c400c400c0c29090c40090"),
    (
        changes.SettingsCopied(7, SettingsCopy({"a": 1}, False, 3)),
        "dc00160407000ac400c4008080c0c09381a16101c203908090c400c400c0c09090c40090",
    ),
    (changes.RequestsAnswered(7, {"q": 2}), "dc00160407000ac400c4008080c0c0c09081a1710290c400c400c0c09090c40090"),
    (changes.ResultsMoved(7, [b"k"]), "dc00160407000ac400c4008080c0c0c0908090c400c400c0c09090c40091c4016b"),
    (
        changes.ErrorsKept(7, [(JOB, "e")], [JOB]),
        "dc00160407000ac400c4008080c0c0c090809192920204a165c400c400c0c09091920204c40090",
    ),
]

ADDED_SINCE = [
    MessagesRead(7, 2, 30, gated=[4], conditional=b"c", deadlines=b"t", dedup_jobs=[JOB]),
    changes.FactsSet(7, 2, {"dead_conditional": b"c"}),
    changes.FactsSet(7, 2, {"cleared": b"c", "unique_keys": b"u"}),
    changes.FactsSet(7, 2, {"unique_keys": b"u"}),
    changes.FactsSet(7, 2, {"batch_limits": b"j"}),
    changes.FactsSet(7, 2, {"returns": b"j"}),
    changes.FactsSet(7, 2, {"bookmarks": {4: Bookmark(b"1", 8, 3, 8), 5: None}}),
    changes.LettersCopied(7, 2, (Destination("dlq", 1, 0), {4: 9})),
    changes.MessagesCopied(7, 2, Range(0, 9), [BundlePlace(4, 5, 0, 99, 6)], 9),
    changes.MessagesCopied(7, 2, Range(0, 0), [], 0),
    changes.BundlesNoted(7, 1, 0),
    changes.Upgraded(7, 5),
    changes.KeysPaused(7, {3: 9, 4: 0}),
    MessagesRead(7, 2, 30, new_members={"r": [4]}, roots=["r"], tree_ids={"r": {b"i": JOB}}),
    changes.FactsSet(7, 2, {"members": b"m", "dead_members": b"d", "last_steps": b"l"}),
    changes.TreesSet(7, [TreePart("r", 1, done=2, outboxes=frozenset({"main"}), ended_ms=5)]),
    changes.TreesExpired(7, ["r"], []),
    changes.TreesExpired(7, [], ["r"]),
    changes.SnoozesKept(7, [(JOB, "later")]),
    changes.Indexed(7, [Block(2, 1, 0, 9, Range(1, 2), Range(3, 4), None)]),
]
DEADLINES_MOVED = changes.FactsSet(7, 2, {"deadlines": b"t"})
EXAMPLES = [*[change for change, _ in WRITTEN_BY_23754B51], *ADDED_SINCE, DEADLINES_MOVED]


def written(change: Untagged) -> bytes:
    return msgspec.msgpack.encode(row_of(change, CURSORS.__getitem__))


def loaded(data: bytes) -> list[Untagged]:
    return list(changes_in(decode_row(data)))


def with_cursor(change: Untagged) -> list[Untagged]:
    """A change that moves no cursor comes back behind one that sets the cursor to where it was."""
    if isinstance(change, MessagesRead):
        return [change]
    index = change.partition if isinstance(change, PartitionNote) else 0
    return [MessagesRead(7, index, CURSORS[index]), change]


def test_every_kind_of_change_has_an_example() -> None:
    assert set(map(type, EXAMPLES)) == {MessagesRead, *PartitionNote.__subclasses__(), *QueueNote.__subclasses__()}


def test_rows_of_23754b51_are_read() -> None:
    for change, row in WRITTEN_BY_23754B51:
        assert loaded(bytes.fromhex(row)) == with_cursor(change)


def test_changes_come_back_as_they_were_written() -> None:
    for change in EXAMPLES:
        expected = [MessagesRead(7, 2, 20, deadlines=b"t")] if change is DEADLINES_MOVED else with_cursor(change)
        assert loaded(written(change)) == expected
