"""Finds the objects that hold only records of deleted topics, so that a full bucket can be emptied without a write.

Usually a leader commits the drop and writes a checkpoint, and then these objects are garbage (garbage.py). But a drop
is decided once etcd has it, and nobody reads the topic after that. So these can go at once:

    a segment          which belongs to one log
    a commit's object  if the checkpoints of all its lanes cover it, and no other log has records in it. It was
                       committed for all lanes at once, and records only ever move out of it

Packs stay, since a leader may have moved records into one without a checkpoint that says so. Index pages stay too, as
the brokers' own collection will read them.
"""

from collections.abc import Callable, Collection, Mapping

from logmq.storage.cluster.formats import SEGMENTS, WAL, Extent, Head
from logmq.storage.cluster.log.pages import Pages
from logmq.storage.cluster.log.takeover import load
from logmq.storage.cluster.services.services import Objects


async def visit_dropped(
    objects: Objects, heads: Mapping[int, Head], log_ids: Collection[int], visit: Callable[[str], None]
) -> None:
    """Call `visit` with each object that only these logs need, perhaps repeatedly. `heads` must be of one revision.

    Raises: ObjectMissing, MalformedObject: a lane cannot be read. ServiceTimeout.
    """
    lanes = (await load(objects, heads)).values()
    logs = {log_id: log for lane in lanes for log_id, log in lane.logs.items()}
    needed = {name for lane in lanes for name in lane.recent.values()}
    needed |= {name for log_id, log in logs.items() if log_id not in log_ids for name in log.objects()}

    pages = Pages(objects, caches=False)
    for log_id in sorted(logs.keys() & log_ids):
        async for entry in pages.walk(logs[log_id]):
            if isinstance(entry, Extent) and entry.object.startswith((SEGMENTS, WAL)) and entry.object not in needed:
                visit(entry.object)
