"""Topics that several brokers change at the same time, over keys that lose answers."""

import asyncio
from collections.abc import Iterable, Mapping
from random import Random

import pytest
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, World
from tests.support.clocks import MovedClock

from logmq.config import Config
from logmq.errors import LastSuperuser, TopicExists, Unavailable, UnknownTopic
from logmq.limits import CLUSTER_PLACES_KEPT_MAX
from logmq.model import Format
from logmq.security.hashing import Hashing
from logmq.security.users import KIND, User, Users
from logmq.storage.cluster.formats import BROKERS, CHANGES, TOPICS
from logmq.storage.cluster.metadata.meta import ClusterMeta
from logmq.storage.cluster.services.services import ServiceTimeout, StoredValue


def meta(world: World, name: str, **faults: float) -> ClusterMeta:
    return ClusterMeta(Link(world, Random(name), Faults(**faults)), name, {}, Config(), MovedClock())


def test_a_change_is_carried_out_once_whatever_others_change() -> None:
    """A broker that got no answer finds its own sign, even if others have made changes since."""

    async def change() -> None:
        world = World()
        metas = [meta(world, f"broker-{number}", lost_reply=0.2, lost_request=0.1) for number in range(4)]

        async def create(one: ClusterMeta, number: int) -> list[int]:
            made: list[int] = []
            for count in range(12):
                topic = await one.create_topic(f"topic-{number}-{count}", Format.PLAIN, 2, {})
                made += topic.log_ids
            return made

        found = await asyncio.gather(*(create(one, number) for number, one in enumerate(metas)))
        log_ids = [log_id for made in found for log_id in made]
        assert sorted(log_ids) == list(range(1, 4 * 12 * 2 + 1)), "none twice, none left out"

    run(change())


def test_a_broker_that_was_taken_for_dead_does_not_know_what_came_of_its_change(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its change was carried out but its sign is deleted, so it must not report that another broker created the
    topic."""

    async def create() -> None:
        world = World()
        alive = BROKERS + "one"
        revision = world.commit({}, {alive: b""}, ())
        assert revision is not None
        link = Link(world, Random(1), Faults())
        commit, get = link.commit, link.get

        async def lose(expected: Mapping[str, int], puts: Mapping[str, bytes], deletes: Iterable[str] = ()) -> None:
            assert await commit(expected, puts, deletes) is not None
            raise ServiceTimeout("the answer was lost")

        async def tidied(key: str) -> StoredValue | None:
            found = await get(key)
            if key == TOPICS + "t" and found is not None:  # it looks what came of it
                world.commit({}, {}, [alive, CHANGES + "one"])
            return found

        monkeypatch.setattr(link, "commit", lose)
        monkeypatch.setattr(link, "get", tidied)
        one = ClusterMeta(link, "one", {alive: revision}, Config(), MovedClock())
        with pytest.raises(Unavailable, match="declared dead"):
            await one.create_topic("t", Format.PLAIN, 1, {})
        assert TOPICS + "t" in world.values

    run(create())


def test_an_attempt_that_is_carried_out_late_is_the_one_that_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first attempt succeeds late and the second fails, so the result is that of the first."""

    async def create() -> None:
        world, clock = World(), MovedClock()
        link = Link(world, Random(1), Faults())
        commit = link.commit
        late: list[tuple[Mapping[str, int], Mapping[str, bytes], Iterable[str]]] = []

        async def delay(
            expected: Mapping[str, int], puts: Mapping[str, bytes], deletes: Iterable[str] = ()
        ) -> int | None:
            late.append((expected, puts, deletes))
            if len(late) == 1:
                clock.ms += 1_000
                raise ServiceTimeout("the request is on its way")
            await commit(*late[0])
            return await commit(expected, puts, deletes)

        monkeypatch.setattr(link, "commit", delay)
        one = ClusterMeta(link, "one", {}, Config(), clock)
        made = await one.create_topic("t", Format.PLAIN, 1, {})
        assert [made] == await one.topics()

    run(create())


def test_a_broker_keeps_its_number_where_it_is() -> None:
    """Kafka clients wait for it by this number. No two that live have the same."""

    async def take() -> None:
        world = World()
        assert await meta(world, "a").take_node_id("here") == 1
        assert await meta(world, "b").take_node_id("there", {1}) == 2
        assert await meta(world, "c").take_node_id("here", {2}) == 1
        assert await meta(world, "d").take_node_id("here", {1, 2}) == 3, "another one lives there"
        assert await meta(world, "e").take_node_id("here", {2}) == 3
        assert await meta(world, "command").take_node_id() == 4
        for number in range(CLUSTER_PLACES_KEPT_MAX):
            await meta(world, "f").take_node_id(f"elsewhere {number}")
        assert await meta(world, "g").take_node_id("there") == 5 + CLUSTER_PLACES_KEPT_MAX, "forgotten, not given again"

    run(take())


def test_what_others_changed_is_seen_at_the_next_look() -> None:
    """A poll reads one key if nothing has changed, and reserving ids is no change."""

    async def see() -> None:
        world = World()
        one, other = meta(world, "one"), meta(world, "other")
        assert await one.refresh()
        assert not await one.refresh()
        await other.create_topic("t", Format.PLAIN, 1, {})
        told: list[list[str]] = []
        one.on_change(lambda: told.append([spec.partition.topic for spec in one.specs()]))
        assert await one.refresh()
        assert told == [["t"]]
        await other.take_producer_ids(10)
        assert await other.take_node_id() == 1
        assert await one.take_node_id() == 2
        assert not await one.refresh()
        with pytest.raises(TopicExists):
            await one.create_topic("t", Format.PLAIN, 1, {})

    run(see())


def test_a_drop_that_nobody_finishes_is_not_waited_for_for_ever() -> None:
    """The error says what is missing, and the topic is gone for clients."""

    async def drop() -> None:
        one = meta(World(), "one")
        await one.create_topic("t", Format.PLAIN, 1, {})
        await one.begin_drop("t")
        with pytest.raises(Unavailable, match="without a leader"):
            await one.finish_drop("t")
        assert await one.topics() == []
        assert [topic.name for topic in await one.dropping()] == ["t"]

    run(drop())


def test_a_topic_that_is_being_dropped_cannot_be_changed() -> None:
    """Another broker may not know of the drop yet, and must not confirm settings or partitions that will vanish."""

    async def change() -> None:
        world = World()
        one, other = meta(world, "one"), meta(world, "other")
        await one.create_topic("t", Format.PLAIN, 1, {})
        await one.begin_drop("t")
        with pytest.raises(UnknownTopic):
            await other.alter_topic("t", {"retention.ms": 1000})
        with pytest.raises(UnknownTopic):
            await other.add_partitions("t", 2)

    run(change())


def test_keys_that_are_silent_hold_nobody_up_beyond_his_time() -> None:
    """The limit includes all reads and transactions of a change and the wait for its turn; a start has six seconds."""

    async def change() -> None:
        loop = asyncio.get_running_loop()
        one = meta(World(), "one", lost_request=1.0)
        began = loop.time()
        with pytest.raises(Unavailable, match="changing the metadata in etcd: no response"):
            await one.take_node_id()
        assert loop.time() - began == pytest.approx(6.0)
        began = loop.time()
        creating = asyncio.ensure_future(one.create_topic("t", Format.PLAIN, 1, {}))
        await asyncio.sleep(1)
        with pytest.raises(Unavailable):
            await one.take_node_id()
        assert loop.time() - began == pytest.approx(7.0), "not when its turn would have come"
        looking = asyncio.ensure_future(one.refresh())
        with pytest.raises(Unavailable):
            await creating
        assert loop.time() - began == pytest.approx(30.0)
        with pytest.raises(Unavailable, match="timed out reading the metadata"):
            await looking
        assert loop.time() - began == pytest.approx(37.0)

    run(change())


def test_who_changes_nothing_any_more_leaves_nothing_behind() -> None:
    """A command deletes its sign when it ends."""

    async def end() -> None:
        world = World()
        command = meta(world, "command")
        await command.change_entries("user", {"alice": "x"})
        assert "changes/command" in world.values
        await command.forget()
        assert set(world.values) == {"counters", "entries/user/alice"}

    run(end())


@pytest.mark.parametrize("seed", range(5))
def test_brokers_that_delete_all_superusers_at_the_same_time_leave_one(seed: int) -> None:
    async def delete() -> None:
        world, names = World(), ["ada", "bob", "eve"]
        metas = [meta(world, f"broker-{seed}-{name}", lost_reply=0.2) for name in names]
        await metas[0].change_entries(KIND, {name: User(name, True, 0).to_entry() for name in names})
        brokers = [Users(one, MovedClock(), Hashing(), named_superusers=()) for one in metas]

        outcomes = await asyncio.gather(*map(Users.delete, brokers, names, strict=False), return_exceptions=True)

        refused = [one.name for one in outcomes if isinstance(one, LastSuperuser)]
        assert (list(await metas[0].entries(KIND)), outcomes.count(None)) == (refused, 2)

    run(delete())


def test_a_poll_decodes_only_the_topics_that_have_changed() -> None:
    async def poll() -> None:
        world = World()
        writer, reader = meta(world, "writer"), meta(world, "reader")
        for name in ("altered", "kept"):
            await writer.create_topic(name, Format.BATCH, 1, {})
        _, kept = await reader.topics()

        await writer.add_partitions("altered", 2)
        altered, still_kept = await reader.topics()
        assert altered.partition_count == 2
        assert still_kept is kept

    run(poll())
