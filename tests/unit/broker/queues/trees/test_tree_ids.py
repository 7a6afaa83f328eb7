"""The deduplication ids of all trees in a queue are in one table, and share the rows of a snapshot."""

from logmq.broker.queues.state.changes import Created, MessagesRead
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.tree_ids import TreeIds
from logmq.broker.queues.storing.snapshots import snapshot_of
from logmq.wire.jobs import JobId


def ids_for(offsets: range) -> dict[bytes, JobId | None]:
    return {b"page %d" % offset: JobId(3, offset) for offset in offsets}


def test_small_trees_share_the_rows_of_a_snapshot() -> None:
    state = QueueState(Created(1, "group", "topic", topic_id=1, version=1))
    ids = {f"root {tree}": ids_for(range(10)) for tree in range(100)}
    state.apply(MessagesRead(1, 0, 100, new_members={root: [at] for at, root in enumerate(ids)}, tree_ids=ids))

    assert [row.tree_ids for row in snapshot_of(state) if getattr(row, "tree_ids", None)] == [ids]


def test_a_large_tree_finds_its_ids_in_all_pages_until_it_is_forgotten() -> None:
    ids = TreeIds()
    ids.add("small", ids_for(range(1)))
    ids.add("large", ids_for(range(50_000)))
    ids.add("large", ids_for(range(50_000, 50_010)))
    assert sorted(map(len, ids.values())) == [1, 10, 50_000]
    assert ids.job_of("large", b"page 7") == JobId(3, 7)
    assert ids.job_of("large", b"page 50007") == JobId(3, 50_007)
    assert ids.job_of("small", b"page 7") is None
    assert sum([len(piece.get("large", ())) for piece in ids.pieces_now()]) == 50_010

    ids.forget("large")
    assert list(ids.pieces_now()) == [{"small": ids_for(range(1))}]


def test_a_snapshot_has_the_ids_as_they_were_when_it_began() -> None:
    """With a later id, a message that is read again after a crash would be a duplicate of itself."""
    ids = TreeIds()
    ids.add("first", ids_for(range(3000)))
    ids.add("second", ids_for(range(2)))
    ids.add("third", ids_for(range(2)))
    pieces = ids.pieces_now()
    assert next(pieces) == {"first": ids_for(range(2000))}

    for root in ("first", "second", "new"):
        ids.add(root, ids_for(range(3000, 3010)))
    ids.forget("third")
    rest = {"first": ids_for(range(2000, 3000)), "second": ids_for(range(2)), "third": ids_for(range(2))}
    assert list(pieces) == [rest]
