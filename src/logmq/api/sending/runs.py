"""Counts, cuts and divides the messages in a sender's lists, which hold single messages and runs.

A run spares the sender the work for each message. It is cut only where its messages part: at the end of a batch,
between partitions, and after a message that has failed.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from operator import itemgetter
from sys import maxsize
from typing import Any

from msgspec.structs import replace

from logmq.api.arguments.values import Outgoing, Run, Single


def count_in(messages: Iterable[Outgoing]) -> int:
    """How many messages there are."""
    count = 0
    for one in messages:  # many calls have one message, for which `sum` takes twice as long
        count += 1 if type(one) is Single else len(one.bodies)
    return count


def count_below(messages: Iterable[Outgoing], end: int) -> int:
    """How many of the messages have a number below `end`."""
    return sum([one.number < end if type(one) is Single else bisect_left(one.numbers, end) for one in messages])


def numbers_in(messages: Iterable[Outgoing]) -> list[int]:
    """The number of each message."""
    numbers: list[int] = []
    for one in messages:
        if type(one) is Single:
            numbers.append(one.number)
        else:
            numbers += one.numbers
    return numbers


def keys_in(messages: Iterable[Outgoing], *, to_place: bool = False) -> list[bytes]:
    """The keys of the messages that have one. With `to_place`, only those that decide a message's partition."""
    keys: list[bytes] = []
    for one in messages:
        if to_place and one.partition is not None:
            continue
        if type(one) is Run:
            keys += [key for key in one.keys if key is not None]
        elif one.key is not None:
            keys.append(one.key)
    return keys


def records_in(messages: list[Outgoing], count_max: int = maxsize) -> tuple[list[bytes], list[int]]:
    """The body and the timestamp of each message, for at most `count_max` messages from the front."""
    bodies: list[bytes] = []
    times_ms: list[int] = []
    for one in messages[:count_max]:
        if type(one) is Single:
            bodies.append(one.body)
            times_ms.append(one.timestamp_ms)
        else:
            bodies += one.bodies
            times_ms += [one.timestamp_ms] * len(one.bodies)
            if len(bodies) >= count_max:
                break
    return bodies[:count_max], times_ms[:count_max]


def give_numbers(messages: Iterable[Outgoing], start: int) -> int:
    """Number the messages from `start` on, and return the next number."""
    for one in messages:
        if type(one) is Single:
            one.number = start
            start += 1
        else:
            one.numbers = list(range(start, start + len(one.bodies)))  # a list is divided faster than a range
            start += len(one.bodies)
    return start


def take_first(messages: list[Outgoing], count: int) -> list[Outgoing]:
    """Remove the first `count` messages from a list that has at least so many, and return them."""
    taken: list[Outgoing] = []
    for one in messages:
        if not count:
            break
        if type(one) is Single:
            count -= 1
        elif len(one.bodies) <= count:
            count -= len(one.bodies)
        else:
            first, rest = _cut(one, count)
            messages[: len(taken) + 1] = [rest]
            return [*taken, first]
        taken.append(one)
    del messages[: len(taken)]
    return taken


def take_after(messages: list[Outgoing], owner: object, number: int) -> list[Outgoing]:
    """Remove an owner's messages with higher numbers than this from a list, and return them."""
    kept: list[Outgoing] = []
    taken: list[Outgoing] = []
    for one in messages:
        if one.owner is not owner:
            kept.append(one)
        elif (kept_count := count_below([one], number + 1)) == 0:
            taken.append(one)
        elif type(one) is Run and kept_count < len(one.bodies):
            earlier, later = _cut(one, kept_count)
            kept.append(earlier)
            taken.append(later)
        else:
            kept.append(one)
    messages[:] = kept
    return taken


def divided(run: Run, partitions: Sequence[int]) -> dict[int, Run]:
    """A run's messages by partition, given the partition of each."""
    indexes = defaultdict[int, list[int]](list)
    for index, partition in enumerate(partitions):
        indexes[partition].append(index)
    return {partition: _part(run, _getter_of(chosen)) for partition, chosen in indexes.items()}


def _cut(run: Run, count: int) -> tuple[Run, Run]:
    """The first `count` messages of a run, and the others."""
    return _part(run, itemgetter(slice(count))), _part(run, itemgetter(slice(count, None)))


def _getter_of(indexes: list[int]) -> Callable[[Any], Any]:
    """A function that returns the entries of a column at these ascending indexes, as a sequence."""
    first, last = indexes[0], indexes[-1]
    if last - first + 1 == len(indexes):  # also for a single index, for which `itemgetter` returns no sequence
        return itemgetter(slice(first, last + 1))
    return itemgetter(*indexes)


def _part(run: Run, select: Callable[[Any], Any]) -> Run:
    return replace(run, numbers=select(run.numbers), keys=select(run.keys), bodies=select(run.bodies))
