"""Removing objects that nothing needs any more.

Each leader's checkpoint says what its lanes need: the objects that hold their records, its commits in progress, and
`given`, the highest number that it had used for an object of each kind. `find` reads, in this order,

    1. the list of objects
    2. the living brokers
    3. the lanes' heads
    4. the checkpoints that the heads name

If one of these checkpoints is not by the lane's leader in its current term, nothing is collected: that leader has yet
to say what it found in the lane, and does so in its next checkpoint. Otherwise an object from (1) is garbage if no lane
needs it, and either

    its broker leads lanes, and the object's number is at most `given` in all of that broker's checkpoints, or
    its broker leads no lane and is dead.

Why that is safe:

- While a broker leads a lane in the same term, the lane's records only ever move into objects that this broker makes,
  and their numbers only grow. So every object that the lane needs is named in the checkpoint, belongs to a commit in
  progress, or has a number above `given`. Any other object of this broker was given up.
- A dead broker cannot commit anything, as each commit requires its broker's key. "Broker" means one start of a process
  (an incarnation) here. It announces itself before it writes, so one with objects in (1) that is missing from (2) is
  dead for good.
- If a lane changes hands after (3), it still needs the same objects, until its new leader moves the head to objects
  that are not in (1).

If the keys are older than the objects, all of this is void, and nothing is collected (acknowledged.py).

None of this depends on a clock, or on who collects: any number of brokers may, and so may `logmq cluster gc`, which is
no broker. Nor does it need to be done at once, as garbage remains garbage: a leader only names objects that its lane
needed when it took the lane over, and those that it has made since. So a list may be shown first (`--dry-run`) and
deleted much later. It does depend on leaders whether anything is collected: after a lane has changed hands, its new
leader must write a checkpoint first, which it soon does if it lives.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from logmq.storage.cluster import identity
from logmq.storage.cluster.acknowledged import check_keys
from logmq.storage.cluster.formats import (
    BROKERS,
    CHECKPOINTS,
    HOLDS,
    LANES,
    PACKS,
    SEGMENTS,
    WAL,
    Head,
    LanesCheckpoint,
    MalformedObject,
    decode_head,
)
from logmq.storage.cluster.services.services import Keys, ObjectMissing, Objects
from logmq.storage.cluster.takeover import CheckpointReader

_KINDS = (WAL, CHECKPOINTS, SEGMENTS, PACKS)
_OWN_NAME = re.compile(r"[a-z]+/[^/]+/[0-9]+")
"""Other tools leave folder markers and unfinished copies, which are not ours to delete."""


async def collect(keys: Keys, objects: Objects) -> int | None:
    """Delete all garbage; returns the number of objects, or None if not all leaders have said yet what they need.

    Raises: OutcomeUnknown, ForeignObjects.
    """
    garbage = await find(keys, objects)
    if garbage is None:
        return None
    await objects.delete(garbage)
    return len(garbage)


async def find(keys: Keys, objects: Objects) -> list[str] | None:
    """The objects that are garbage, which may also be deleted much later. Returns None and raises as `collect`."""
    names = [name for kind in _KINDS for name in await objects.names(kind) if _OWN_NAME.fullmatch(name)]
    living = {key.removeprefix(BROKERS) for key in await keys.under(BROKERS)}
    await identity.check(keys, objects)
    await check_keys(keys, objects)
    reach = await _reach(objects, await _heads(keys))
    if reach is None or await keys.under(HOLDS):
        return None
    reached, given = reach
    return [name for name in names if name not in reached and _is_over(name, given, living)]


async def causes(keys: Keys) -> object:
    """The checkpoints and living brokers. While they stay the same, there is no new garbage.

    Raises: OutcomeUnknown.
    """
    heads = await _heads(keys)
    brokers = await keys.under(BROKERS)
    return frozenset(head.checkpoint for head in heads.values()), frozenset(brokers)


async def _heads(keys: Keys) -> dict[int, Head]:
    stored = await keys.under(LANES)
    return {int(key.removeprefix(LANES)): decode_head(one.value) for key, one in stored.items()}


Given = Mapping[str, Mapping[str, int]]
"""The highest number that was used for an object, by incarnation and kind."""


async def _reach(objects: Objects, heads: Mapping[int, Head]) -> tuple[set[str], Given] | None:
    """The objects that lanes need, and `given` of each leader; None if a leader has yet to say what it needs."""
    checkpoints = CheckpointReader(objects)
    reached: set[str] = set()
    given: dict[str, dict[str, int]] = {}
    for lane, head in heads.items():
        if head.checkpoint is None or _incarnation(head.checkpoint) != head.owner:
            return None
        try:
            checkpoint = await checkpoints.header(head.checkpoint)
        except (ObjectMissing, MalformedObject):
            return None  # replaced in the meantime, or damaged, which its readers report
        named = next((one for one in checkpoint.lanes if (one.lane, one.term) == (lane, head.term)), None)
        if named is None:
            return None
        reached |= {head.checkpoint, *named.objects, *checkpoint.under_way}
        given[head.owner] = _least(given.get(head.owner), checkpoint)
    return reached, given


def _least(given: Mapping[str, int] | None, checkpoint: LanesCheckpoint) -> dict[str, int]:
    return {kind: min(number, (given or checkpoint.given)[kind]) for kind, number in checkpoint.given.items()}


def _is_over(name: str, given: Given, living: set[str]) -> bool:
    """Whether no commit can come to need this object, given that no lane needs it now."""
    kind, incarnation, number = name.split("/")
    if incarnation in given:
        return int(number) <= given[incarnation][f"{kind}/"]
    return incarnation not in living


def _incarnation(name: str) -> str:
    return name.split("/")[1]
