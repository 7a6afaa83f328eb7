"""The campaign finds the bugs that it is meant to find: each is planted, and the audit must fail."""

import asyncio
import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any
from weakref import WeakSet

import pytest
from tests.simulation.cluster.campaign import SHORT_S, SHORT_SEEDS, Campaign
from tests.simulation.cluster.scenarios import Scenarios
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Link, LinkObjects
from tests.simulation.stored_scenarios import check_exposed

from logmq.model import Octets
from logmq.storage.cluster import formats
from logmq.storage.cluster.formats import (
    BROKERS,
    CHECKPOINTS,
    COUNTERS,
    Head,
    decode_head,
    encode_head,
    successor,
)
from logmq.storage.cluster.log import takeover
from logmq.storage.cluster.log.pipeline import Pipeline
from logmq.storage.cluster.log.plan import CommitBatch, CommitPlan
from logmq.storage.cluster.log.uploads import Uploads
from logmq.storage.cluster.maintenance import garbage
from logmq.storage.cluster.membership import member
from logmq.storage.cluster.membership.member import ClusterMember
from logmq.storage.cluster.membership.moves import Mover, Moves, place
from logmq.storage.cluster.metadata import view
from logmq.storage.cluster.metadata.leadership import Fenced, Leadership
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.metadata.view import ClusterView
from logmq.storage.cluster.services.services import ServiceTimeout, StoredValue
from logmq.storage.cluster.store import ClusterStore

Plant = Callable[[pytest.MonkeyPatch], None]


def heads_are_not_compared(patch: pytest.MonkeyPatch) -> None:
    """A commit succeeds whichever broker leads, and even if its own broker is dead."""
    patch.setattr(Leadership, "_expected", lambda self, lanes: {})


def heads_are_not_taken(patch: pytest.MonkeyPatch) -> None:
    """A new leader continues without writing its name into the heads, so the old one can continue too."""
    adopted: dict[object, dict[int, StoredValue]] = {}

    async def take(leadership: Leadership, wanted: Mapping[int, StoredValue | None]) -> dict[int, StoredValue]:
        own = leadership.incarnation
        begun = {
            lane: StoredValue(encode_head(successor(decode_head(stored.value), own)), stored.revision)
            for lane, stored in wanted.items()
            if stored is not None
        }
        if len(begun) < len(wanted):
            return await whole_take(leadership, wanted)
        adopted.setdefault(leadership.kv, {}).update(begun)
        return begun

    async def look(keys: Any) -> ClusterView:
        seen = await whole_look(keys)
        own = adopted.get(keys, {})
        owners = {lane: decode_head(stored.value).owner for lane, stored in own.items()}
        return replace(seen, heads={**seen.heads, **own}, owners={**seen.owners, **owners})

    whole_take, whole_look = takeover.take, view.look
    patch.setattr(member, "take", take)
    patch.setattr(member, "look", look)


def heads_are_taken_as_they_were_seen(patch: pytest.MonkeyPatch) -> None:
    """A takeover overwrites heads that have changed since, so that later commits are lost."""

    async def take(leadership: Leadership, wanted: Mapping[int, StoredValue | None]) -> dict[int, StoredValue]:
        heads = {lane: stored and decode_head(stored.value) for lane, stored in wanted.items()}
        puts = {lane: encode_head(successor(head, leadership.incarnation)) for lane, head in heads.items()}
        keys = {formats.head_key(lane): value for lane, value in puts.items()}
        revision = await leadership.kv.commit(leadership.alive, keys)
        return {} if revision is None else {lane: StoredValue(value, revision) for lane, value in puts.items()}

    patch.setattr(member, "take", take)


def acknowledged_before_the_transaction(patch: pytest.MonkeyPatch) -> None:
    """Appends are acknowledged as soon as the object is written."""
    whole = Pipeline._commit

    async def commit(self: Pipeline, batches: Sequence[CommitBatch]) -> None:
        for batch in batches:
            for call, results in zip(batch.calls, batch.results, strict=True):
                self.unanswered.answer(call, results)
            batch.calls, batch.results = [], []
        await whole(self, batches)

    patch.setattr(Pipeline, "_commit", commit)


def a_lost_answer_is_taken_for_a_failure(patch: pytest.MonkeyPatch) -> None:
    """Producers get an error which says that nothing was stored."""

    async def find_out(self: Leadership, heads: Mapping[int, Head]) -> int | None:
        raise Fenced(stored=False)

    patch.setattr(Leadership, "_resolve_outcome", find_out)


def living_incarnations_are_collected(patch: pytest.MonkeyPatch) -> None:
    """Every object that no lane needs now is deleted, although a commit or checkpoint may still name it."""
    patch.setattr(garbage, "_is_over", lambda *_: True)


def others_are_not_asked_what_they_reach(patch: pytest.MonkeyPatch) -> None:
    """Objects are deleted although some leaders have yet to say what their lanes need."""
    whole = garbage._reach

    async def reach(checkpoints: Any, heads: Mapping[int, Head]) -> Any:
        reached: set[str] = set()
        given: dict[str, Mapping[str, int]] = {}
        for lane, head in heads.items():
            found = await whole(checkpoints, {lane: head})
            if found is not None:
                reached |= found[0]
                given.update(found[1])
        return reached, given

    patch.setattr(garbage, "_reach", reach)


def what_is_under_way_is_not_listed(patch: pytest.MonkeyPatch) -> None:
    """A checkpoint does not name the commits in progress, so they count as given up."""
    patch.setattr(Pipeline, "names", lambda self: set())


def lanes_are_given_away_with_commits_under_way(patch: pytest.MonkeyPatch) -> None:
    """These commits can no longer succeed."""

    async def quiesce(self: Pipeline, lanes: Any) -> None:
        self._plan.retire(lanes)
        self._plan.close(lanes)

    patch.setattr(Pipeline, "quiesce", quiesce)


def a_drop_is_over_when_one_leader_has_done_its_part(patch: pytest.MonkeyPatch) -> None:
    """The logs in other leaders' lanes are never deleted."""

    async def finish(meta: ClusterMeta, store: ClusterStore) -> None:
        for topic, _ in meta.drops():
            if await store.drop_logs(topic.log_ids):
                await meta.strike(topic, range(formats.LANE_COUNT))

    patch.setattr(member, "finish_drops", finish)


def names_are_used_again(patch: pytest.MonkeyPatch) -> None:
    """A restarted broker numbers its objects from one under its old name."""
    whole = Pipeline.flush

    def flush(self: Pipeline) -> None:
        own = self._leadership.incarnation
        self._leadership.incarnation = own.split("-")[0]
        whole(self)
        self._leadership.incarnation = own

    patch.setattr(Pipeline, "flush", flush)


def a_checkpoint_is_named_before_it_is_written(patch: pytest.MonkeyPatch) -> None:
    """The object is written later, or never."""
    whole = Uploads.put

    async def put(self: Uploads, name: str, *parts: Octets) -> None:
        if name.startswith(CHECKPOINTS):
            asyncio.get_running_loop().call_later(3, lambda: asyncio.ensure_future(whole(self, name, *parts)))
            return
        await whole(self, name, *parts)

    patch.setattr(Uploads, "put", put)


def lanes_are_taken_from_brokers_that_live(patch: pytest.MonkeyPatch) -> None:
    """The broker that placement names takes them instead of waiting for the hand-over."""
    whole = Mover.moves

    def moves(self: Mover, view: ClusterView, led: Any, now_s: float) -> Moves:
        found = whole(self, view, led, now_s)
        mine = [lane for lane in view.heads if place(lane, view.candidates) == self.incarnation and lane not in led]
        return replace(found, take={**found.take, **{lane: view.heads[lane] for lane in mine}})

    patch.setattr(Mover, "moves", moves)
    patch.setattr(takeover, "BROKERS", "nobody/")


def an_old_view_is_taken_for_news(patch: pytest.MonkeyPatch) -> None:
    """A lane that was just given away is begun again."""
    patch.setattr(Leadership, "is_news", lambda *_: True)
    whole = view.look

    async def old(keys: Any) -> ClusterView:
        seen = await whole(keys)
        await asyncio.sleep(0.3)
        return seen

    patch.setattr(member, "look", old)


def a_change_of_topics_may_be_carried_out_twice(patch: pytest.MonkeyPatch) -> None:
    """The counters are not compared, so a late attempt also succeeds."""
    whole = ClusterMeta._commit

    async def commit(self: ClusterMeta, before: Any, made: Any, key: str | None, sign: str, entries: Any) -> bool:
        if key is None:
            return await whole(self, before, made, key, sign, entries)
        puts = {} if made[1] is None else {key: json.dumps(made[1]).encode()}
        expected = {key: 0 if before[key] is None else before[key].revision, **self._alive}
        try:
            await self._kv.commit({}, {COUNTERS: json.dumps(made[0]).encode()})
            return await self._kv.commit(expected, puts, [key] if made[1] is None else []) is not None
        except ServiceTimeout:
            return False

    patch.setattr(ClusterMeta, "_commit", commit)


def producers_are_forgotten_by_their_own_clock(patch: pytest.MonkeyPatch) -> None:
    """Producers expire by the times of their records, which may be arbitrarily old."""
    whole = CommitPlan._place

    def place(self: CommitPlan, append: Any, *rest: Any) -> Any:
        now, self._now_ms = self._now_ms, append.timestamp_ms or 0
        try:
            return whole(self, append, *rest)
        finally:
            self._now_ms = now

    patch.setattr(CommitPlan, "_place", place)


def the_heads_are_read_before_the_dead_are_known(patch: pytest.MonkeyPatch) -> None:
    """They are also read long before the objects are listed, so commits of a broker that died in between are missed."""

    async def survey(keys: Link, objects: LinkObjects, pages: Any, kinds: Sequence[str]) -> garbage.Survey | None:
        found = await whole(keys, objects, pages, kinds)
        await asyncio.sleep(20)
        listed = {kind: await objects.names(kind) for kind in kinds}
        living = {key.removeprefix(BROKERS) for key in await keys.under(BROKERS)}
        return found and replace(found, listed=listed, living=living)

    whole = garbage.survey
    patch.setattr(garbage, "survey", survey)


def a_lane_is_begun_with_old_knowledge_of_topics(patch: pytest.MonkeyPatch) -> None:
    """The topics are not refreshed before a lane is begun, although its former leader may just have dropped one."""
    look, refresh = ClusterMember._look, ClusterMeta.refresh
    without_lanes: WeakSet[ClusterMeta] = WeakSet()

    async def look_only(self: ClusterMember) -> None:
        await look(self)
        (without_lanes.discard if self.store.partitions.lanes else without_lanes.add)(self.meta)

    async def only_with_lanes(self: ClusterMeta) -> bool:
        return self not in without_lanes and await refresh(self)

    patch.setattr(ClusterMember, "_look", look_only)
    patch.setattr(ClusterMeta, "refresh", only_with_lanes)


PLANTED = {
    heads_are_not_compared: Scenarios.write_of_a_replaced_broker,
    heads_are_not_taken: Scenarios.write_of_a_replaced_broker,
    heads_are_taken_as_they_were_seen: Scenarios.takeover_with_an_old_head,
    acknowledged_before_the_transaction: Scenarios.death_before_the_transaction,
    a_lost_answer_is_taken_for_a_failure: Scenarios.lost_answer_to_a_commit,
    living_incarnations_are_collected: Scenarios.collection_after_commits_around_a_checkpoint,
    others_are_not_asked_what_they_reach: Scenarios.collection_after_a_takeover,
    what_is_under_way_is_not_listed: Scenarios.collection_after_commits_around_a_checkpoint,
    lanes_are_given_away_with_commits_under_way: Scenarios.handover_during_a_commit,
    a_drop_is_over_when_one_leader_has_done_its_part: Scenarios.drop_with_two_leaders,
    names_are_used_again: Scenarios.write_after_a_restart,
    a_checkpoint_is_named_before_it_is_written: Scenarios.checkpoint,
    lanes_are_taken_from_brokers_that_live: Scenarios.arrival_of_a_second_broker,
    an_old_view_is_taken_for_news: Scenarios.handover_during_a_poll,
    a_change_of_topics_may_be_carried_out_twice: Scenarios.lost_answer_to_a_new_topic,
    producers_are_forgotten_by_their_own_clock: Scenarios.repeated_batch_with_an_old_timestamp,
    the_heads_are_read_before_the_dead_are_known: Scenarios.short_life_during_a_collection,
    a_lane_is_begun_with_old_knowledge_of_topics: Scenarios.handover_after_a_drop,
}
SLOW = {heads_are_taken_as_they_were_seen, producers_are_forgotten_by_their_own_clock}
"""Bugs that need longer runs of the campaign to show."""


@pytest.mark.parametrize("plant", PLANTED)
@pytest.mark.release
def test_a_stored_scenario_exposes_a_planted_bug(plant: Plant) -> None:
    check_exposed(plant, lambda: run(Scenarios().play(PLANTED[plant])))


def search(seeds: Iterable[int], length_s: float) -> None:
    """Run the campaign until the audit fails, which it must."""
    for seed in seeds:
        try:
            violations = run(Campaign(seed, length_s).run()).violations
        except Exception as error:  # the engine's own assertions count
            violations = [repr(error)]
        if violations:
            print(f"found by seed {seed}: {violations[0]}")
            return
    pytest.fail("no run noticed")


@pytest.mark.long
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("plant", [one for one in PLANTED if one is not an_old_view_is_taken_for_news])
def test_the_campaign_finds_it(plant: Plant, monkeypatch: pytest.MonkeyPatch) -> None:
    """The audit fails within two hundred runs."""
    plant(monkeypatch)
    search([*SHORT_SEEDS, *range(200)], 60.0 if plant in SLOW else SHORT_S)
