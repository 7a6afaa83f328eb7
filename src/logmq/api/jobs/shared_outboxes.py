"""The outboxes to which this process has added members of trees from outside the runs of their members."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any

from logmq.limits import OUTBOX_TREES_REMEMBERED_MAX
from logmq.wire.trees import member_in

if TYPE_CHECKING:
    from logmq.api.record import Record

shared_outboxes: dict[str, frozenset[str]] = {}
"""By root, the outboxes to which code that is no member has added members.

That code may be a member's own thread. So each member of the tree that ends in this process names these outboxes.
"""
_changing = threading.Lock()


def note_shared_outbox(root: str, outbox: str) -> None:
    """Add to `shared_outboxes`, which keeps the newest trees. Thread-safe."""
    with _changing:
        shared_outboxes[root] = shared_outboxes.get(root, frozenset()) | {outbox}
        if len(shared_outboxes) > OUTBOX_TREES_REMEMBERED_MAX:
            del shared_outboxes[next(iter(shared_outboxes))]


def shared_outboxes_of(record: Record[Any]) -> frozenset[str]:
    """The outboxes that `shared_outboxes` has for the tree of a job."""
    member = member_in(record.raw_headers)
    return frozenset() if member is None else shared_outboxes.get(member.root, frozenset())
