"""A broker that is started again does not wait for its own old lease."""

from random import Random

import pytest
from tests.simulation.cluster.virtual_time import run
from tests.simulation.cluster.world import Faults, Link, LinkObjects, World

from logmq.config import Config
from logmq.storage.cluster.engine import _Joining
from logmq.storage.cluster.formats import BROKERS
from logmq.storage.cluster.membership.eviction import evict_predecessor, place_of, this_machine
from logmq.storage.cluster.metadata.view import announcement
from logmq.storage.cluster.recovery.database_rollback import RollbackGuard
from logmq.storage.cluster.services.services import ServiceTimeout
from logmq.storage.engine import Node
from logmq.storage.life import Life

HERE = "machine/host"


@pytest.mark.parametrize(
    ("host", "port", "machine", "stays"),
    [
        ("10.0.0.1", 8080, HERE, False),
        ("10.0.0.1", 8081, HERE, True),
        ("10.0.0.2", 8080, HERE, True),
        ("10.0.0.1", 8080, "machine/other", True),
        ("10.0.0.1", 8080, "", True),
    ],
)
def test_who_is_known_to_be_dead(host: str, port: int, machine: str, stays: bool) -> None:
    """Only a broker whose address this process has now, on the same machine: elsewhere it may be another's."""

    async def start() -> None:
        world = World()
        link = Link(world, Random(1), Faults(delay_max_s=0))
        await link.announce(BROKERS + "old", announcement(Node(1, host, port), "1", machine), 6)
        assert await evict_predecessor(link, ("10.0.0.1", 8080), HERE) == ({1} if stays else set())
        assert (BROKERS + "old" in world.values) is stays

    run(start())


def test_a_command_has_no_address() -> None:
    """Two of them may run at the same time."""

    async def start() -> None:
        world = World()
        link = Link(world, Random(1), Faults(delay_max_s=0))
        await link.announce(BROKERS + "other", announcement(Node(1, "command", 0), "1", HERE), 6)
        await evict_predecessor(link, ("command", 0), HERE)
        assert BROKERS + "other" in world.values

    run(start())


@pytest.mark.parametrize("seed", range(8))
def test_a_start_outlasts_missing_answers(seed: int) -> None:
    """As while etcd elects a leader. What the unanswered attempts have announced does not stay."""

    async def start() -> None:
        world = World()
        link = Link(world, Random(seed), Faults(lost_reply=0.3, delay_max_s=0))
        node, leadership, _ = await _Joining(
            link, LinkObjects(link), Config(), ("10.0.0.1", 8080), RollbackGuard(link), check=None
        ).join(None, Life())
        assert [key for key in world.values if key.startswith(BROKERS)] == [BROKERS + leadership.incarnation]
        assert node.node_id == 1

    run(start())


def test_a_start_does_not_wait_for_ever() -> None:
    """Whoever started the broker learns why it failed."""

    async def start() -> None:
        link = Link(World(), Random(1), Faults(lost_request=1))
        with pytest.raises(ServiceTimeout, match="the request was lost"):
            await _Joining(link, LinkObjects(link), Config(), ("10.0.0.1", 8080), RollbackGuard(link), check=None).join(
                None, Life()
            )

    run(start())


def test_a_place_outlives_the_start_of_its_machine() -> None:
    """But another machine at the same address, or another port behind it, is another place."""
    here = place_of(("10.0.0.1", 8080), "boot/host/0.0.0.0:8080")
    assert here == place_of(("10.0.0.1", 8080), "later boot/host/0.0.0.0:8080")
    assert here != place_of(("10.0.0.1", 8080), "boot/other/0.0.0.0:8080")
    assert here != place_of(("10.0.0.1", 8080), "boot/host/0.0.0.0:8081")
    assert place_of(("command", 0), "boot/host/0.0.0.0:8080") == ""


def test_this_machine() -> None:
    """Its name stays while it runs."""
    assert this_machine() == this_machine() != "/"
