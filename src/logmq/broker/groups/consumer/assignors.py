"""The broker's assignors (KIP-848): pure functions that distribute partitions among the members of a group.

`uniform` gives each member the same number of partitions, give or take one, and moves as few as possible. `range` gives
each member the same range of every topic, so that one member gets partitions with the same number in different topics.

Both are deterministic: they go through members and partitions in the order of their names and numbers.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from logmq.broker.groups.consumer.member import Owned


class Subscriber(Struct, frozen=True):
    """A member as an assignor sees it."""

    member_id: str
    instance_id: str | None
    topic_ids: frozenset[int]
    """The existing topics that it subscribes to."""
    target: frozenset[Owned]
    """Its partitions in the last assignment."""


type Assignment = dict[str, frozenset[Owned]]
"""Partitions by member id; each partition occurs once at most."""

type Assignor = Callable[[Sequence[Subscriber], Mapping[int, int]], Assignment]
"""Takes the members and the partition counts by topic id."""


def assign_range(members: Sequence[Subscriber], partition_counts: Mapping[int, int]) -> Assignment:
    """Divide each topic into ranges of nearly equal length, one for each member that subscribes to it.

    Static members are sorted by instance id, so that one that returns gets the same range.
    """
    shares: dict[str, list[Owned]] = {member.member_id: [] for member in members}
    ordered = sorted(members, key=lambda one: (one.instance_id is None, one.instance_id or one.member_id))
    for topic_id, count in sorted(partition_counts.items()):
        takers = [one.member_id for one in ordered if topic_id in one.topic_ids]
        for index, member_id in enumerate(takers):
            span = range(index * count // len(takers), (index + 1) * count // len(takers))
            shares[member_id] += [Owned(topic_id, partition) for partition in span]
    return {member_id: frozenset(share) for member_id, share in shares.items()}


def assign_uniform(members: Sequence[Subscriber], partition_counts: Mapping[int, int]) -> Assignment:
    """Give members that subscribe to the same topics the same number of partitions.

    A member keeps its partitions as long as the numbers stay equal.
    """
    if not members:
        return {}
    ordered = sorted(members, key=lambda one: one.member_id)
    if all(one.topic_ids == ordered[0].topic_ids for one in ordered):
        return _uniform_alike(ordered, partition_counts)
    return _uniform_mixed(ordered, partition_counts)


ASSIGNORS: Mapping[str, Assignor] = {"uniform": assign_uniform, "range": assign_range}
"""By the name that members ask for. The first one is the default."""

DEFAULT_ASSIGNOR = next(iter(ASSIGNORS))


def _uniform_alike(members: Sequence[Subscriber], partition_counts: Mapping[int, int]) -> Assignment:
    """Assign to members that all subscribe to the same topics: each gets a quota."""
    partitions = [Owned(one, index) for one in sorted(members[0].topic_ids) for index in range(partition_counts[one])]
    quota, larger = divmod(len(partitions), len(members))
    existing = frozenset(partitions)
    shares: dict[str, list[Owned]] = {}
    kept: set[Owned] = set()
    # Members with the most partitions come first, so that the larger shares go to those that have them already.
    for member in sorted(members, key=lambda one: (-len(one.target), one.member_id)):
        had = sorted([one for one in member.target if one in existing and one not in kept])
        capacity = quota + 1 if larger and len(had) > quota else quota
        larger -= capacity > quota
        shares[member.member_id] = had[:capacity]
        kept.update(had[:capacity])
    free = [one for one in reversed(partitions) if one not in kept]
    for member in members:
        share = shares[member.member_id]
        while free and len(share) < quota:
            share.append(free.pop())
    # The rest are the larger shares that no member had.
    for share in (shares[member.member_id] for member in members):
        if free and len(share) == quota:
            share.append(free.pop())
    assert not free
    return {member_id: frozenset(share) for member_id, share in shares.items()}


def _uniform_mixed(members: Sequence[Subscriber], partition_counts: Mapping[int, int]) -> Assignment:
    """Assign to members with different subscriptions: keep partitions, give free ones to the poorest, then even out."""
    takers: dict[int, list[str]] = defaultdict(list)
    for member in members:
        for topic_id in member.topic_ids:
            takers[topic_id].append(member.member_id)
    shares: dict[str, set[Owned]] = {member.member_id: set() for member in members}
    owners: dict[Owned, str] = {}
    for member in members:
        for one in member.target:
            if one.topic_id in member.topic_ids and one.partition < partition_counts[one.topic_id]:
                owners.setdefault(one, member.member_id)
    for one, owner in owners.items():
        shares[owner].add(one)
    # Topics with few subscribers come first, since members that subscribe to more topics can still get others.
    for topic_id in sorted(takers, key=lambda one: (len(takers[one]), one)):
        for index in range(partition_counts[topic_id]):
            if (one := Owned(topic_id, index)) not in owners:
                owners[one] = min(takers[topic_id], key=lambda member_id: len(shares[member_id]))
                shares[owners[one]].add(one)
    _even_out(shares, owners, takers)
    return {member_id: frozenset(share) for member_id, share in shares.items()}


def _even_out(shares: dict[str, set[Owned]], owners: dict[Owned, str], takers: Mapping[int, Sequence[str]]) -> None:
    """Move partitions to members that have at least two fewer, until no such move is left.

    This ends, as each move reduces the sum of the squared share sizes.
    """
    moved = True
    while moved:
        moved = False
        for one, owner in sorted(owners.items()):
            poorest = min(takers[one.topic_id], key=lambda member_id: len(shares[member_id]))
            if len(shares[owner]) - len(shares[poorest]) > 1:
                shares[owner].remove(one)
                shares[poorest].add(one)
                owners[one] = poorest
                moved = True
