"""Consumer groups as client libraries drive them: members join, leave and crash, and nothing is skipped."""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from time import monotonic

import pytest
from tests.integration.broker import BrokerProcess
from tests.integration.kafka.clients import Client
from tests.integration.kafka.driver import Driver
from tests.integration.kafka.members import ALL, balanced, numbered, values
from tests.integration.kafka.secured import Way, opened
from tests.support.waiting import until

FIRST_MESSAGE_S = 3.0
"""In a new group, clients' own delays included; the broker adds none."""


@pytest.fixture(scope="module")
def broker(way: Way | None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """A broker whose new topics have twelve partitions, and which soon misses a member that was killed."""
    flags = ["--partition-count=12", "--consumer-session-timeout-ms=6s", "--consumer-heartbeat-interval-ms=500ms"]
    with opened(way, tmp_path_factory.mktemp("broker"), *flags) as broker:
        yield broker


@pytest.fixture(params=["classic", "consumer"])
def protocol(client_kind: Client, request: pytest.FixtureRequest) -> str:
    """Either protocol of groups: the one with leaders among the members, and KIP-848's."""
    if request.param == "consumer":
        client_kind.skip_without("new-protocol")
    return str(request.param)


def assignments(members: Sequence[Driver]) -> list[int]:
    """The partitions of all members together."""
    return sorted(partition for member in members for partition in member.assigned())


def test_three_members_join_leave_and_crash(
    kafka: Driver, start: Callable[[], Driver], topic_name: str, protocol: str
) -> None:
    """Three members share twelve partitions; when one leaves and another is killed, those left take over, and
    every message arrives, at most those of the killed member twice."""
    kafka.produce(topic_name, numbered(0, 120))
    members = [start() for _ in range(3)]
    for member in members:
        member.join(topic_name, topic_name, protocol=protocol)
    until(lambda: balanced(members))
    until(lambda: set(values(members)) == set(range(120)))
    received = values(members)
    members[0].leave()
    until(lambda: balanced(members[1:]))
    kafka.produce(topic_name, numbered(120, 240))
    until(lambda: set(received | values(members[1:])) == set(range(240)))
    before = received | values(members[1:])
    members[1].kill()
    until(lambda: members[2].assigned() == ALL, timeout_s=50)
    kafka.produce(topic_name, numbered(240, 360))
    until(lambda: set(before | values(members[2:])) == set(range(360)))


def test_a_new_member_goes_on_where_the_group_stood(
    kafka: Driver, start: Callable[[], Driver], topic_name: str, protocol: str
) -> None:
    """What a group has committed is not read again by the member that comes after all have left."""
    kafka.produce(topic_name, numbered(0, 24))
    first = start()
    first.join(topic_name, topic_name, protocol=protocol)
    until(lambda: len(first.received()) == 24)
    first.leave()
    kafka.produce(topic_name, numbered(24, 48))
    second = start()
    second.join(topic_name, topic_name, protocol=protocol)
    until(lambda: set(values([second])) >= set(range(24, 48)))
    assert values([second]) == Counter(range(24, 48))


def test_the_first_message_in_a_new_group_comes_at_once(
    kafka: Driver, start: Callable[[], Driver], topic_name: str, protocol: str
) -> None:
    """A lone member is not made to wait for others. On a busy machine one group of three may be late."""
    kafka.produce(topic_name, numbered(0, 12))
    waited_s = []
    while not waited_s or min(waited_s) >= FIRST_MESSAGE_S:
        assert len(waited_s) < 3, waited_s
        member = start()
        assert member.assigned() == []  # it is up
        began = monotonic()
        member.join(f"{topic_name}-{len(waited_s)}", topic_name, protocol=protocol)
        until(lambda member=member: len(member.received()) == 12)
        waited_s.append(monotonic() - began)


def test_a_static_member_comes_back_to_its_partitions(
    client_kind: Client, kafka: Driver, start: Callable[[], Driver], topic_name: str
) -> None:
    """A static member that is killed and started again has its partitions back, and the others keep theirs."""
    client_kind.skip_without("static")
    kafka.produce(topic_name, numbered(0, 12))
    first, second = start(), start()
    first.join(topic_name, topic_name, instance_id="first")
    second.join(topic_name, topic_name, instance_id="second")
    until(lambda: balanced([first, second]))
    had, others = first.assigned(), second.assigned()
    again = start()
    assert again.assigned() == []  # it is up, so its start does not count against the session timeout
    first.kill()
    again.join(topic_name, topic_name, instance_id="first")
    until(lambda: again.assigned() == had)
    assert second.assigned() == others
