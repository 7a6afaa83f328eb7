"""A follower of each key, which stays subscribed throughout a history."""

import asyncio
from contextlib import suppress

from tests.simulation.product.log.connections import TOPIC
from tests.simulation.product.log.model import Topic

import logmq

_PATIENCE_S = 30
"""Less than the time after which a follower reads without being woken."""


class Follower:
    def __init__(self, mq: logmq.AsyncClient, key: str) -> None:
        self._key = key
        self._subscription = mq.topic(TOPIC, str).subscribe(key=key)
        self._places: list[tuple[int, int]] = []
        self._numbers: dict[tuple[int, int], int] = {}
        """The turn of each record that the key has had, since compaction may remove it later."""

    async def catch_up(self, model: Topic) -> None:
        self._numbers |= {place: turn.number for place, turn in model.history(self._key).items()}
        with suppress(TimeoutError):
            async with asyncio.timeout(_PATIENCE_S):
                while self._missing(model):
                    message = await anext(self._subscription)
                    assert message.key == self._key, message
                    self._places.append((message.partition, message.offset))

    def check(self, model: Topic) -> None:
        """It has each record once and in order. It may be behind only while a transaction hides one."""
        story = f"the follower of {self._key!r} has {self._places}, of {model.history(self._key)}"
        assert not self._missing(model), story
        assert len(set(self._places)) == len(self._places), story
        numbers = [self._numbers[place] for place in self._places if place in self._numbers]
        assert numbers == sorted(numbers), story

        logs = enumerate(model.logs)
        undecided = {(index, one.offset) for index, log in logs for one in log.records if one.is_aborted or one.open_in}
        assert undecided.isdisjoint(self._places), story

    def _missing(self, model: Topic) -> list[tuple[int, int]]:
        turns = model.history(self._key)
        if any(turn.is_hidden for turn in turns.values()):
            return []
        return [place for place in turns if place not in self._places]

    async def close(self) -> None:
        await self._subscription.close()
