"""Loads each snapshot of a queue again, and compares it with the state.

Users would notice an omission only if a restart came while that very detail mattered, which few seeds would show.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager
from copy import copy
from typing import Any
from unittest.mock import patch

from msgspec.structs import asdict
from tests.simulation.product.jobs.history import History

from logmq.broker.queues.state.dedup_ids import DedupIds
from logmq.broker.queues.state.facts import FACTS
from logmq.broker.queues.state.job_list import JobList
from logmq.broker.queues.state.partition_state import PartitionState
from logmq.broker.queues.state.state import QueueState
from logmq.broker.queues.state.tree_ids import TreeIds
from logmq.broker.queues.storing import state_log
from logmq.broker.queues.storing.log_format import decode_row

_STORED_AS_READY = ("ready", "blocked", "paced", "unreadable", "parked")


def checking_snapshots(history: History) -> AbstractContextManager[object]:
    snapshot_of = state_log.snapshot_of

    def checked_snapshot_of(state: QueueState) -> Iterator[Any]:
        """The queue goes on changing between the rows."""
        expected = _contents(state)
        if missed := [one for one, jobs in state.partitions.items() if jobs.is_occupied and one not in state.occupied]:
            history.snapshot_errors.append(f"partitions {missed} have jobs, but do not count as occupied")
        queues: dict[int, QueueState] = {}
        for row in snapshot_of(state):
            state_log._replay(queues, decode_row(state_log._encode(row)))
            yield row

        loaded = _contents(queues[state.number])
        if "dedup_ids" in expected:  # those that have expired meanwhile may be missing
            kept = _dedup_ids(state.dedup_ids).items() | loaded.setdefault("dedup_ids", {}).items()
            expected["dedup_ids"] = {id: entry for id, entry in expected["dedup_ids"].items() if (id, entry) in kept}
        for name in expected | loaded:
            if loaded.get(name) != expected.get(name) and not history.is_closed:
                history.snapshot_errors.append(f"{name}: {expected.get(name)} is loaded as {loaded.get(name)}")

    return patch.object(state_log, "snapshot_of", checked_snapshot_of)


def _contents(state: QueueState) -> dict[str, object]:
    """A copy of every field that is not empty, so that a new field is compared unless it is left out here."""
    fields = vars(state).copy()
    del fields["has_priorities"], fields["has_turns"]  # since the queue was loaded
    fields["occupied"] = {index for index, jobs in state.occupied.items() if jobs.is_occupied}  # it may have more
    for index, jobs in fields.pop("partitions").items():
        fields |= {f"{name} of partition {index}": value for name, value in _fields_of(jobs).items() if value}

    unfinished = [id for id in state.errors if state.partitions[id.partition].state_of(id.offset) is not None]
    fields["errors"] = {id: state.errors[id] for id in unfinished}
    fields["blocks"] = {log: list(blocks) for log, blocks in state.blocks.items() if blocks}
    fields["dedup_ids"] = _dedup_ids(state.dedup_ids)
    fields["trees"] = list(map(copy, state.trees.parts_now()))
    fields["highest number of a tree"] = state.trees._highest_number
    fields["ids of trees"] = _ids_of_trees(state.trees.dedup_ids)
    return {name: copy(value) for name, value in fields.items() if value}


def _dedup_ids(ids: DedupIds) -> dict[bytes, int]:
    return {id: entry for shard in ids.shards.values() for id, entry in shard.times_ms.items()}


def _ids_of_trees(ids: TreeIds) -> dict[tuple[str, bytes], int]:
    pages = zip(*ids._pages(), strict=True)
    return {(root, id): job for root, page in pages for id, job in page.items()}


def _fields_of(jobs: PartitionState) -> dict[str, object]:
    names = [name for name in (*jobs.__slots__, *FACTS) if name not in _STORED_AS_READY and not name.startswith("_")]
    fields = {name: _entries(getattr(jobs, name)) for name in names}
    at_gate = jobs.parked_at_gate
    fields["ready"] = sorted(entry for due in jobs.due if due.count and due not in at_gate for entry in due.entries())
    fields["gated"] = sorted(entry for gated in (jobs.gated, *at_gate) if gated.count for entry in gated.entries())
    fields["bookmarks"] = jobs.bookmarks.by_offset
    fields["computed_headers"] = jobs.computed_headers.by_offset
    fields["zones"] = [at for one in jobs.zones for at in range(one.start, one.end)]  # loading may merge them
    for name in ("buried", "revived"):
        fields[name] = {topic: _entries(letters) for topic, letters in fields[name].items() if letters.count}
    fields["running"] = {
        offset: asdict(lock) | {"attempts": dict(lock.attempts), "expires_s": None, "late_starts_ms": None}
        for offset, lock in jobs.running.items()
    }
    return fields


def _entries(value: Any) -> Any:
    if isinstance(value, JobList):
        return list(value.entries()) if value.count else []
    return value
