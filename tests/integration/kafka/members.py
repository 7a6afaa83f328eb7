"""Messages for a consumer group, and what its members have read."""

from collections import Counter
from collections.abc import Sequence
from itertools import chain

from tests.integration.kafka.driver import Driver
from tests.integration.kafka.message import Message

PARTITIONS = 12
ALL = list(range(PARTITIONS))


def numbered(first: int, last: int) -> list[Message]:
    """Messages whose values are numbers, over all partitions in turn."""
    return [Message(b"%d" % number, partition=number % PARTITIONS) for number in range(first, last)]


def values(members: Sequence[Driver]) -> Counter[int]:
    """How often each number was received."""
    return Counter(int(message.value or b"-1") for member in members for message in member.received())


def balanced(members: Sequence[Driver]) -> bool:
    """Whether each partition has one member, and each member about as many as any other."""
    assigned = [member.assigned() for member in members]  # asked once: between two looks a member may join
    counts = [len(partitions) for partitions in assigned]
    return sorted(chain.from_iterable(assigned)) == ALL and max(counts) - min(counts) <= 1
