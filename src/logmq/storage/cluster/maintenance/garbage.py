"""Deciding which objects nothing needs any more.

Each leader's checkpoint says what its lanes need: the objects that it names or reaches through index pages, its commits
in progress, and `given`, the highest number that it had used for an object of each kind. A survey reads, in this order,

    1. a list of objects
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
  and their numbers only grow. So every object that the lane needs is reached by the checkpoint, belongs to a commit
  in progress, or has a number above `given`. Any other object of this broker was given up.
- A dead broker cannot commit anything, as each commit requires its broker's key. "Broker" means one start of a process
  (an incarnation) here. It announces itself before it writes, so one with objects in (1) that is missing from (2) is
  dead for good.
- If a lane changes hands after (3), it still needs the same objects, until its new leader moves the head to objects
  that are not in (1).

`mark_needed` takes all objects and reads all pages. Brokers (collector.py) decide about single segments and pages:

- Each belongs to one log and to a range of its offsets, which never grows. It is in the object's name, and in every
  entry that refers to the object. So looking up that range in the checkpoint shows whether it is needed. If a page on
  the way cannot be read, the object is kept.
- An object in a block counts as listed in (1) if the block's marker was. That shows that its broker had announced
  itself, and if it was written after (3) by a broker that can still commit, its number is above `given`.
- An object that an earlier checkpoint of a lane reaches was made before the current one, so it is not above `given`.
  If the current checkpoint does not reach it, the lane has given it up.

So a mistake in what is looked at can leave garbage behind, but cannot delete a live object.

If the KV store is older than the objects, all of this is void, and nothing is collected (log/head_notes.py).

None of this depends on a clock, or on who collects: any number of brokers may, and so may `logmq cluster gc`, which is
no broker. Nor does it need to be done at once, as garbage remains garbage: a leader only names objects that its lane
needed when it took the lane over, and those that it has made since. So a list may be shown first (`--dry-run`) and
deleted much later. It does depend on leaders whether anything is collected: after a lane has changed hands, its new
leader must write a checkpoint first, which it soon does if it lives.
"""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from logmq.storage.cluster.formats import (
    BROKERS,
    CHECKPOINTS,
    HOLDS,
    LANES,
    OLDEST_FORMAT,
    PACKS,
    SEGMENTS,
    UNSWEPT,
    WAL,
    CheckpointLane,
    Head,
    LanesCheckpoint,
    MalformedObject,
    Page,
    decode_head,
    lane_of,
)
from logmq.storage.cluster.log.head_notes import check_keys
from logmq.storage.cluster.log.lane import LaneLog
from logmq.storage.cluster.log.names import PAGE_SUFFIX, Place, origin_of
from logmq.storage.cluster.log.pages import Pages
from logmq.storage.cluster.log.takeover import CheckpointReader
from logmq.storage.cluster.maintenance.inventory import Inventory, new_inventory
from logmq.storage.cluster.metadata import identity
from logmq.storage.cluster.services.parallel import for_each
from logmq.storage.cluster.services.services import KVStore, ObjectMissing, Objects

KINDS = (WAL, SEGMENTS, PACKS, CHECKPOINTS)
"""The kinds of objects that lanes consist of."""

type Given = Mapping[str, Mapping[str, int]]
"""The highest number that was used for an object, by incarnation and kind."""


class UnknownNeeds(Exception):
    """A current checkpoint or one of its pages cannot be read: it was replaced in the meantime, or is damaged."""


@dataclass(slots=True)
class Survey:
    """What was read in steps (1) to (4), and what follows from it."""

    listed: Mapping[str, list[str]]
    """The names of objects, by kind."""
    living: set[str]
    heads: Mapping[int, Head]
    named: set[str]
    """The current checkpoints, and the objects that their headers name."""
    given: Given
    checkpoints: CheckpointReader
    pages: Pages
    _logs: dict[int, LaneLog] | None = None
    _loading: asyncio.Lock = field(default_factory=asyncio.Lock)

    def is_over(self, name: str) -> bool:
        """Whether no commit can come to need this object, given that no lane needs it now."""
        return _is_over(name, self.given, self.living)

    def unnamed(self, kind: str) -> list[str]:
        """The garbage of a kind other than segments."""
        return [name for name in self.listed[kind] if name not in self.named and self.is_over(name)]

    def is_superseded(self, checkpoint: str, entry: CheckpointLane) -> bool:
        """Whether a lane's state in a checkpoint is earlier than the one that its head names."""
        head = self.heads.get(entry.lane)
        return head is not None and (entry.term, checkpoint) < (head.term, head.checkpoint)

    async def logs(self) -> dict[int, LaneLog]:
        """The logs of the current checkpoints, by id. Raises: UnknownNeeds."""
        async with self._loading:
            if self._logs is None:
                logs: dict[int, LaneLog] = {}
                for name in sorted({head.checkpoint for head in self.heads.values() if head.checkpoint}):
                    lanes = {lane for lane, head in self.heads.items() if head.checkpoint == name}
                    try:
                        logs |= await self.checkpoints.logs(name, lanes)
                    except (ObjectMissing, MalformedObject) as error:
                        raise UnknownNeeds from error
                self._logs = logs
        return self._logs

    async def log(self, log_id: int) -> LaneLog:
        """A log of the current checkpoints; empty if it was dropped. Raises: UnknownNeeds."""
        if lane_of(log_id) not in self.heads:
            raise UnknownNeeds
        logs = self._logs or await self.logs()
        return logs.get(log_id) or LaneLog()

    async def needs(self, name: str, place: Place) -> bool:
        """Whether a current checkpoint reaches a segment or page. Raises: UnknownNeeds."""
        if name in self.named:
            return True

        def may_lead_to_it(page: Page) -> bool:
            if page.object == name:
                return False
            if name.endswith(PAGE_SUFFIX):
                return page.level > 0 and page.first_offset <= place.first_offset
            return page.first_offset < place.next_offset

        async for entry in self.pages.walk(await self.log(place.log_id), place.first_offset, may_lead_to_it):
            if entry.object == name:
                return True
            if entry.first_offset >= place.next_offset:
                break
            if isinstance(entry, Page) and may_lead_to_it(entry):
                raise UnknownNeeds
        return False


async def survey(kv: KVStore, objects: Objects, pages: Pages, kinds: Sequence[str]) -> Survey | None:
    """List these kinds of objects and read what lanes need; None if nothing may be deleted now.

    Raises: ServiceTimeout, ForeignObjects.
    """
    listed = {kind: [name for name in await objects.names(kind) if origin_of(name)] for kind in kinds}
    living = {key.removeprefix(BROKERS) for key in await kv.under(BROKERS)}
    await identity.check(kv, objects)
    await check_keys(kv, objects)
    heads = await _heads(kv)
    checkpoints = CheckpointReader(objects)
    reach = await _reach(checkpoints, heads)
    if reach is None or await kv.under(HOLDS):
        return None
    named, given = reach
    return Survey(listed, living, heads, named, given, checkpoints, pages)


async def find(kv: KVStore, objects: Objects, kinds: Sequence[str] = KINDS) -> list[str] | None:
    """All garbage, which may also be deleted much later. Returns None and raises as `survey`."""
    with new_inventory() as inventory:
        for kind in kinds:
            inventory.add_listed(await objects.names(kind))
        if not await mark_needed(kv, objects, inventory):
            return None
        return [name async for page in inventory.unneeded() for name in page]


async def mark_needed(kv: KVStore, objects: Objects, inventory: Inventory) -> bool:
    """Leave only the garbage unneeded in an inventory that has the list of step (1).

    Returns False if nothing may be deleted now. Raises: as `survey`.
    """
    found = await survey(kv, objects, Pages(objects, caches=False), ())
    if found is None:
        return False

    inventory.add_needed(*found.named)
    has_segments = False
    async for page in inventory.unneeded():
        inventory.add_needed(*(name for name in page if not _may_be_garbage(found, name)))
        has_segments = has_segments or any(name.startswith(SEGMENTS) for name in page)

    try:
        if has_segments and await _may_have_pages(found):
            logs = await found.logs()
            await for_each(logs.values(), lambda log: found.pages.visit_objects(log, inventory.add_needed))
    except UnknownNeeds, MalformedObject:
        return False
    return True


def _may_be_garbage(found: Survey, name: str) -> bool:
    """Whether an object is garbage unless a checkpoint reaches it."""
    if origin_of(name) is None:
        return False
    # A broker that leads nothing in (3) made its segments in terms that are over, so it may as well be dead.
    return _is_over(name, found.given, set() if name.startswith(SEGMENTS) else found.living)


async def _may_have_pages(found: Survey) -> bool:
    headers = [await found.checkpoints.header(head.checkpoint) for head in found.heads.values() if head.checkpoint]
    return any(header.format > OLDEST_FORMAT for header in headers)


async def causes(kv: KVStore) -> object:
    """The checkpoints and living brokers. While they stay the same, there is no new garbage.

    Raises: OutcomeUnknown.
    """
    heads = await _heads(kv)
    brokers = await kv.under(BROKERS)
    return frozenset(head.checkpoint for head in heads.values()), frozenset(brokers)


async def _heads(kv: KVStore) -> dict[int, Head]:
    stored = await kv.under(LANES)
    return {int(key.removeprefix(LANES)): decode_head(one.value) for key, one in stored.items()}


async def _reach(checkpoints: CheckpointReader, heads: Mapping[int, Head]) -> tuple[set[str], Given] | None:
    """The objects that checkpoints name, and `given` of each leader; None if one has yet to say what it needs."""
    reached: set[str] = set()
    given: dict[str, dict[str, int]] = {}
    for lane, head in heads.items():
        if head.checkpoint is None or _incarnation(head.checkpoint) != head.owner:
            return None
        try:
            checkpoint = await checkpoints.header(head.checkpoint)
        except ObjectMissing, MalformedObject:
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
    origin = origin_of(name)
    assert origin is not None, name
    if origin.incarnation not in given:
        return origin.incarnation not in living
    kind = SEGMENTS if origin.kind == UNSWEPT else origin.kind  # a marker has the last number of its block
    return origin.number <= given[origin.incarnation][kind]


def _incarnation(name: str) -> str:
    return name.split("/")[1]
