"""Lets all readers read, while compaction and erasure go on, and compares what they return with the model."""

import asyncio
import traceback
from collections.abc import Awaitable
from contextlib import aclosing
from copy import deepcopy
from typing import Any

from tests.simulation.product.log.connections import SILENCE_S, TOPIC
from tests.simulation.product.log.engines import values_without_waiting
from tests.simulation.product.log.followers import Follower
from tests.simulation.product.log.model import Seen, Topic, Violation, expected_of
from tests.simulation.product.log.operations import KEYS, Operations
from tests.simulation.product.log.readers import READERS, Place, records
from tests.simulation.product.simulation import Simulation

import logmq

_ALL = 1000
_FEW = 3
"""A read that begins within the log stops after so many records, since other reads begin there."""
_TIME_MAX_S = 120
_PROMPT_READERS = ["text_consume", "http", "fetch", "fetch_uncommitted", "python_read", "key_histories"]


class Checks:
    def __init__(
        self, simulation: Simulation, operations: Operations, violations: list[Violation], groups: list[str]
    ) -> None:
        self._simulation = simulation
        self._operations = operations
        self._violations = violations
        self._mq = simulation.client()
        self._groups = groups
        self._followers: list[Follower] = []
        self._followed: Topic | None = None

    async def run(self, *, from_every_offset: bool) -> None:
        """Otherwise the reads begin at the start of each partition, and at one other offset."""
        before = deepcopy(self._operations.model)
        await self._check_readers(list(READERS), from_every_offset)

        for group in self._groups:
            await self._attempt(group, self._check_group(group, _ALL if from_every_offset else _FEW))
        if not before.is_plain:
            await self._attempt("keys", self._check_keys())
            await self._attempt("count", self._check_counts(before))
        if len(before.logs) > 1 and not before.is_plain:
            await self._attempt("key_order", self._check_key_order())
        if before.is_compacted:
            await self._attempt("table", self._check_table())

        for queue in await self._mq.queues():
            if queue.group.startswith("once-"):  # it would hold back compaction
                await self._mq.queue(queue.group, TOPIC).delete()

    async def run_briefly(self) -> None:
        """Check keys, and run two readers that do not wait. This follows each step, since many states do not last."""
        model = self._operations.model
        if not model.is_plain and len(model.logs) > 1:
            await self._attempt("key_order", self._check_key_order())
        elif not model.is_plain:
            await self._attempt("quick_lookup", self._check_lookups_without_waiting())

        await self._attempt("followers", self._check_followers())

        names = self._simulation.random.sample(_PROMPT_READERS, 2)
        await self._check_readers(names, from_every_offset=False)

    async def _attempt(self, rule: str, work: Awaitable[Any], where: str = "") -> Any:
        """The result of some work; None if it has failed, which is a violation."""
        try:
            async with asyncio.timeout(_TIME_MAX_S):
                return await work
        except Exception:
            self._violations.append(Violation(rule, where + traceback.format_exc(limit=-3)))
            return None

    # -- reading from an offset --------------------------------------------------------------------------------------

    def _places(self, topic: Topic, from_every_offset: bool) -> list[Place]:
        places = []
        for partition, log in enumerate(topic.logs):
            offsets = log.offsets()
            if not from_every_offset:
                offsets = sorted({log.start, self._simulation.random.choice(offsets)})
            places += [Place(self._simulation, self._mq, topic, partition, offset) for offset in offsets]
        return places

    async def _check_readers(self, names: list[str], from_every_offset: bool) -> None:
        before = deepcopy(self._operations.model)
        places = self._places(before, from_every_offset)
        reads = [(name, place) for name in names if READERS[name].applies_to(before) for place in places]
        results = await asyncio.gather(*[self._attempt(name, _read(name, at), _where(at)) for name, at in reads])
        await self._operations.compare_with_storage()
        after = self._operations.model

        for (name, place), found in zip(reads, results, strict=True):
            if found is None:
                continue
            views = [READERS[name].view(topic, place.partition, place.offset) for topic in (before, after)]
            expected = expected_of(found, *views)[: _count_max(place)]
            if found != expected:
                self._violations.append(Violation(name, f"{_where(place)}it returned {found}, not {expected}"))

    # -- the topic as a whole ----------------------------------------------------------------------------------------

    async def _check_group(self, group: str, count_max: int) -> None:
        """A group continues where it stopped at the last check, whatever has happened to the topic since."""
        model = self._operations.model
        before = deepcopy(model)
        messages = await GROUPS[group](self._mq, group, count_max, before)
        await self._operations.compare_with_storage()

        for partition, log in enumerate(model.logs):
            offset = log.positions.get(group, 0)
            found = [Seen(one.offset, one.key, one.value) for one in messages if one.partition == partition]
            expected = expected_of(found, records(before, partition, offset), records(model, partition, offset))
            if len(messages) == count_max:
                expected = expected[: len(found)]
            assert found == expected, f"it got {found} from partition {partition}, not {expected}"
            if found:
                log.positions[group] = found[-1].offset + 1

    async def _check_keys(self) -> None:
        values = self._operations.model.values()
        for key in KEYS:
            message = await self._mq.topic(TOPIC, str).get(key)
            assert (message and message.value) == values.get(key), f"get({key!r}) returned {message}"
            response = await self._simulation.http("GET", f"/topics/{TOPIC}/keys/{key}")
            assert response.status in {200, 404}, response
            assert response.json.get("value") == values.get(key), f"HTTP returned {response} for {key!r}"

    async def _check_lookups_without_waiting(self) -> None:
        values = self._operations.model.values()
        for key, value in (await values_without_waiting(self._simulation, list(KEYS))).items():
            assert value == values.get(key), f"the index is sure that {key!r} has {value!r}"

    async def _check_key_order(self) -> None:
        """A history is in order and has no gap. It may end early only if a transaction hides a record of its key."""
        topic = self._mq.topic(TOPIC, str)
        before = {key: self._operations.model.history(key) for key in KEYS}
        found = {key: [(one.partition, one.offset) async for one in topic.read(key=key)] for key in KEYS}
        await self._operations.compare_with_storage()

        for key, places in found.items():
            turns = before[key]
            story = f"{key!r} has {places}, of {turns}"
            assert len(set(places)) == len(places), story
            assert not any(turns[place].is_hidden for place in places), story
            assert places == sorted(places, key=turns.get), story
            if missing := [turns[place] for place in self._operations.model.history(key) if place not in places]:
                assert any(turn.is_hidden for turn in missing), story
                assert not places or turns[places[-1]] <= min(missing), story

    async def _check_followers(self) -> None:
        """They begin again only if the topic was replaced or restored."""
        model = self._operations.model
        if model is not self._followed:
            while self._followers:
                await self._followers.pop().close()
            if model.is_plain:
                return
            self._followed = model
            self._followers = [Follower(self._mq, key) for key in KEYS]

        await asyncio.gather(*[follower.catch_up(model) for follower in self._followers])
        await self._operations.compare_with_storage()
        for follower in self._followers:
            follower.check(model)

    async def _check_table(self) -> None:
        values = self._operations.model.values()
        async with self._mq.topic(TOPIC, str).table() as table:
            assert dict(table) == values, f"it has {dict(table)}, not {values}"

    async def _check_counts(self, before: Topic) -> None:
        """A number of records that is not called exact is an upper bound."""
        _, topic = await self._simulation.http("GET", f"/topics/{TOPIC}")
        await self._operations.compare_with_storage()
        for answer, earlier, log in zip(topic["partitions"], before.logs, self._operations.model.logs, strict=True):
            least = len(log.committed())
            most = len(earlier.committed()) if answer["record_count_exact"] else log.end - log.start
            assert least <= answer["record_count"] <= most, f"there are {least} records in {answer}"


async def _consume(mq: logmq.AsyncClient, group: str, count_max: int, topic: Topic) -> list[logmq.Record[str]]:
    """Once the group has a position in each partition, its `start` must not matter."""
    start = "latest" if all(group in log.positions for log in topic.logs) else "earliest"
    messages = []
    subscription = mq.topic(TOPIC, str).subscribe(group, start=start, timeout=2 * SILENCE_S, auto_commit=False)
    async with subscription:
        async for message in subscription:
            messages.append(message)
            await subscription.commit(message)
            if len(messages) == count_max:
                break
    return messages


async def _work(mq: logmq.AsyncClient, group: str, count_max: int, _: Topic) -> list[logmq.AsyncJob[str]]:
    jobs = []
    async with mq.worker(group, [mq.topic(TOPIC, str)]) as worker:
        while len(jobs) < count_max and (taken := await worker.take(timeout=SILENCE_S)):
            jobs += taken
            await taken[0].done()
    return jobs


GROUPS = {"lasting_group": _consume, "lasting_queue": _work}


async def _read(name: str, place: Place) -> list[Seen]:
    found = []
    async with aclosing(READERS[name].read(place)) as reading:
        async for record in reading:
            found.append(record)
            if len(found) == _count_max(place):
                break
    return found


def _count_max(place: Place) -> int:
    return _ALL if place.offset == place.topic.logs[place.partition].start else _FEW


def _where(place: Place) -> str:
    return f"from offset {place.offset} of partition {place.partition}: "
