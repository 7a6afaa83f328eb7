"""What a leader reports about a transaction that got no answer."""

from random import Random

import pytest
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, World

from logmq.storage.cluster.formats import BROKERS, LANE_COUNT, Head, decode_head
from logmq.storage.cluster.log.takeover import take
from logmq.storage.cluster.metadata.leadership import Fenced, Leadership
from logmq.storage.cluster.metadata.view import look
from logmq.storage.cluster.services.services import ServiceTimeout


class Deaf(Link):
    """A link whose next transaction gets no answer, whether it is carried out or not."""

    lost: bool | None = None

    async def commit(self, *arguments: object) -> int | None:
        lost, self.lost = self.lost, None
        if lost is None:
            return await super().commit(*arguments)  # type: ignore[arg-type]
        if lost is False:
            await super().commit(*arguments)  # type: ignore[arg-type]
        raise ServiceTimeout("no answer")


async def lead(world: World, incarnation: str) -> tuple[Deaf, Leadership]:
    link = Deaf(world, Random(1), Faults(delay_max_s=0))
    leadership = Leadership(link, incarnation, await link.announce(BROKERS + incarnation, b"", 1e9))
    await take_all(leadership)
    return link, leadership


async def take_all(leadership: Leadership) -> None:
    for lane, stored in (await take(leadership, (await look(leadership.kv)).orphans())).items():
        leadership.begin(lane, decode_head(stored.value), stored.revision)


async def succeed(world: World, first: str) -> None:
    """Let the first broker be taken for dead, and another one take over."""
    del world.leases[BROKERS + first]
    del world.values[BROKERS + first]
    await lead(world, "second")


def longer(head: Head, checkpoint: str | None = None) -> Head:
    return Head(head.term, head.owner, head.commit_number + 1, "wal/first/1", checkpoint)


async def end_of(move: dict[int, Head], *, carried_out: bool) -> bool | None:
    world = World()
    link, leadership = await lead(world, "first")
    link.lost = not carried_out
    find_out = leadership._resolve_outcome

    async def after_a_takeover(*arguments: object) -> int | None:
        await succeed(world, "first")
        return await find_out(*arguments)  # type: ignore[arg-type]

    leadership._resolve_outcome = after_a_takeover  # type: ignore[method-assign,assignment]
    with pytest.raises(Fenced) as fenced:
        await leadership.move(move)
    return fenced.value.stored


def test_a_commit_without_an_answer_is_found_in_the_successors_head() -> None:
    """The lane's head shows whether it was carried out."""
    first = Head(1, "first")
    assert run(end_of({3: longer(first)}, carried_out=True)) is True
    assert run(end_of({3: longer(first)}, carried_out=False)) is False


def test_a_head_that_only_names_a_checkpoint_tells_nothing() -> None:
    """It looks the same under a successor, so a head with a commit is used; without one the outcome is unknown."""
    named = Head(1, "first", checkpoint="checkpoints/first/1")
    both = {0: named, 3: longer(Head(1, "first"), "checkpoints/first/1")}
    assert run(end_of(both, carried_out=False)) is False
    assert run(end_of(both, carried_out=True)) is True
    assert run(end_of({0: named}, carried_out=False)) is None


def test_a_first_sending_that_comes_late_changes_nothing() -> None:
    """The second attempt was carried out, and another commit after it."""

    async def late() -> None:
        world = World()
        link, leadership = await lead(world, "first")
        expected = leadership._expected([3])
        sent: list[object] = []
        commit = link.commit

        async def keep(*arguments: object) -> int | None:
            sent.append(arguments)
            return await commit(*arguments)

        link.commit = keep  # type: ignore[method-assign]
        await leadership.move({3: longer(leadership.heads[3])})
        await leadership.move({3: longer(leadership.heads[3])})
        assert sent[0][0] == expected  # type: ignore[index]
        assert await commit(*sent[0]) is None  # type: ignore[misc]

    run(late())


def test_a_takeover_without_an_answer_is_found_in_the_heads() -> None:
    """The heads name their new owner; and no lane is taken from a living broker."""

    async def takes() -> None:
        world = World()
        link = Deaf(world, Random(1), Faults(delay_max_s=0))
        first = Leadership(link, "first", await link.announce(BROKERS + "first", b"", 1e9))
        link.lost = False
        with pytest.raises(ServiceTimeout):
            await take(first, (await look(link)).orphans())
        view = await look(link)
        assert view.owners == dict.fromkeys(range(LANE_COUNT), "first")
        assert view.orphans() == {}
        second = Leadership(link, "second", await link.announce(BROKERS + "second", b"", 1e9))
        assert await take(second, view.heads) == {}

    run(takes())


async def give(*, carried_out: bool, receiver_lives: bool) -> tuple[bool, dict[int, str], Leadership]:
    """Give three lanes away in a transaction that gets no answer."""
    world = World()
    link, leadership = await lead(world, "first")
    other = await link.announce(BROKERS + "second", b"", 1e9)
    if not receiver_lives:
        await other.withdraw()
    link.lost = not carried_out
    given = await leadership.give([1, 2, 3], "second", other.revision)
    return given, dict((await look(link)).owners), leadership


@pytest.mark.parametrize("carried_out", [True, False])
def test_a_hand_over_without_an_answer_is_looked_up(carried_out: bool) -> None:
    """Whether it was carried out or sent again, the lanes belong to the receiver in a new term, and older heads are
    ignored."""
    given, owners, leadership = run(give(carried_out=carried_out, receiver_lives=True))
    assert given
    assert {owners[lane] for lane in (1, 2, 3)} == {"second"}
    assert leadership.heads.keys() == set(range(LANE_COUNT)) - {1, 2, 3}
    assert not leadership.is_news(1, 2)


def test_nothing_is_given_to_a_broker_that_is_gone() -> None:
    """The lanes stay where they are."""
    given, owners, leadership = run(give(carried_out=False, receiver_lives=False))
    assert not given
    assert owners[1] == "first"
    assert 1 in leadership.heads


def test_a_lane_that_was_given_away_and_came_back_was_given_away() -> None:
    """The answer was lost, and the head names this broker again, but in a later term that it does not know yet."""

    async def come_back() -> bool:
        world = World()
        link, leadership = await lead(world, "first")
        other = Leadership(link, "second", await link.announce(BROKERS + "second", b"", 1e9))
        link.lost = False
        commit = link.commit

        async def give_back(*arguments: object) -> int | None:
            link.commit = commit  # type: ignore[method-assign]
            with pytest.raises(ServiceTimeout):
                await commit(*arguments)
            found = (await look(link)).heads[1]
            other.begin(1, decode_head(found.value), found.revision)
            assert await other.give([1], "first", leadership.alive[BROKERS + "first"])
            raise ServiceTimeout("no answer")

        link.commit = give_back  # type: ignore[method-assign]
        given = await leadership.give([1], "second", other.alive[BROKERS + "second"])
        assert 1 not in leadership.heads
        assert leadership.is_news(1, (await look(link)).heads[1].revision)
        return given

    assert run(come_back())


@pytest.mark.parametrize("is_emptied", [True, False], ids=["emptied", "restored"])
def test_a_broker_says_that_etcd_has_lost_its_heads(is_emptied: bool) -> None:
    """The outcome is unknown, since a recovery may adopt the commit."""

    async def live() -> None:
        world = World()
        _, leadership = await lead(world, "first")
        snapshot = {} if is_emptied else dict(world.values)
        await leadership.move({0: longer(leadership.heads[0])})
        world.values.clear()
        world.values.update(snapshot)

        with pytest.raises(Fenced, match="etcd has lost the last commit of lane 0") as raised:
            await leadership.move({0: longer(leadership.heads[0])})
        assert raised.value.stored is None
        assert not await leadership.give([0], "second", 1)

    run(live())
