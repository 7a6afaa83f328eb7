"""Writers with and without conditions compete for a few keys, while brokers crash and answers are lost."""

import asyncio
from contextlib import suppress
from itertools import count
from pathlib import Path
from random import Random

import pytest
from tests.simulation.parties import Party, current_party
from tests.simulation.product.conditions.history import Call, Entry, History
from tests.simulation.product.foreign import send_by_crc32
from tests.simulation.product.index_files import IndexFiles, shrink_index
from tests.simulation.product.simulation import Simulation, simulate

import logmq

MIXED = "mixed"
"""This topic also gets writes without conditions. Its hash is fixed, so its keys move when it grows."""
GROWING = "growing"
"""This one gets ever new keys, which stay where they are, while it grows and follows another producer's hash."""
_MIXED_KEYS = "ab"
_PARTITION_COUNT_MAX = 6
_PATIENT_S = 300


def run(seed: int, directory: Path, broker_count: int, duration_s: float = 8) -> History:
    history = History()

    async def main(simulation: Simulation) -> None:
        await _Scenario(simulation, history, duration_s).run()

    with pytest.MonkeyPatch.context() as patch:
        shrink_index(patch, seed)
        simulate(main, Random(seed), directory, broker_count=broker_count)
    return history


class _Scenario:
    def __init__(self, simulation: Simulation, history: History, duration_s: float) -> None:
        self._simulation = simulation
        self._random = simulation.random
        self._history = history
        self._duration_s = duration_s
        self._end_s = 0.0
        self._names = map(str, count())

    async def run(self) -> None:
        simulation = self._simulation
        mq = simulation.client(timeout=_PATIENT_S)
        await mq.create_topic(MIXED, partitions=2, settings={"key.hash": "murmur2"})
        await mq.create_topic(GROWING, partitions=2)
        simulation.slow_down_storage(self._random.choice([0.002, 0.02, 0.05]))
        self._end_s = simulation.now_s + self._duration_s

        writers = [self._write_if] * 4 + [self._write_if_over_http, self._write, self._write_in_transaction]
        parties = [simulation.party(f"writer-{number}") for number in range(len(writers))]
        running = [party.start(self._repeat(write)) for party, write in zip(parties, writers, strict=True)]
        await asyncio.gather(*running, self._disturb(parties), self._disturb_brokers(), self._add_partitions(mq))

        for partition in range(_PARTITION_COUNT_MAX):  # this waits for open transactions, which would hide the end
            with suppress(logmq.Conflict):
                await mq.topic(MIXED).send(b"", partition=partition, if_end=10**9)
        async for message in mq.topic(GROWING).read():
            if "name" in message.headers:
                self._note_stored(GROWING, message)
        for key in _MIXED_KEYS:
            self._history.moving_keys.add(f"{MIXED}/{key}")
            async for message in mq.topic(MIXED).read(key=key):
                self._note_stored(MIXED, message)

    def _note_stored(self, topic: str, message: logmq.Record) -> None:
        entry = Entry((message.partition, message.offset), message.headers["name"], message.value is None)
        self._history.logs.setdefault(f"{topic}/{message.key}", []).append(entry)

    @property
    def _is_over(self) -> bool:
        return self._simulation.now_s >= self._end_s

    async def _repeat(self, write) -> None:
        mq = self._simulation.client(timeout=self._random.choice([2, _PATIENT_S, _PATIENT_S]))
        while not self._is_over:
            with suppress(logmq.TimedOut):
                await write(mq)
            await asyncio.sleep(self._random.choice([0, 0, 0.02, 0.3]))

    # -- faults --------------------------------------------------------------------------------------------------------

    async def _disturb(self, parties: list[Party]) -> None:
        network = self._simulation.network
        while not self._is_over:
            await asyncio.sleep(self._random.uniform(0, 0.6))
            fault = self._random.choice([network.lose_answers, network.lose_answers, network.cut_off])
            fault(self._random.choice(parties), self._random.uniform(0.01, 0.3))

    async def _disturb_brokers(self) -> None:
        hosts = self._simulation.hosts
        index_files = IndexFiles(self._simulation)
        while not self._is_over:
            await asyncio.sleep(self._random.uniform(1, 4))
            index_files.spoil()
            host = self._random.choice(hosts)
            if len(hosts) > 1 and self._random.random() < 0.25:  # it wakes up and still takes itself for the leader
                party = host.party
                party.freeze()
                await asyncio.sleep(self._random.uniform(1, 15))
                party.thaw()
                continue
            await self._random.choice([host.kill, host.cut_power, host.restart])(self._random.uniform(0, 0.5))

    async def _add_partitions(self, mq: logmq.AsyncClient) -> None:
        for partitions in range(3, _PARTITION_COUNT_MAX + 1):
            await asyncio.sleep(self._random.uniform(0, self._duration_s / 3))
            for topic in (MIXED, GROWING):
                with suppress(logmq.RequestError):  # the answer to an earlier attempt was lost
                    await mq.alter_topic(topic, partitions=partitions)
            with suppress(OSError, AssertionError):  # its broker is down
                await send_by_crc32(self._simulation, GROWING, partitions, {f"other-{n}": 0 for n in range(20)})

    # -- writers -------------------------------------------------------------------------------------------------------

    def _key(self, topic: str) -> str:
        if topic == GROWING:
            return f"k{int(self._simulation.now_s * 3) - self._random.choice([0, 0, 0, 5])}"
        return self._random.choice(_MIXED_KEYS)

    def _begin(self, topic: str, key: str, message_count: int = 0, expected="anything") -> Call:
        names = [next(self._names) for _ in range(message_count)]
        call = Call(f"{topic}/{key}", self._simulation.now_s, names, expected)
        self._history.calls.append(call)
        return call

    def _end(self, call: Call, outcome: str, partition: int | None = None, offset: int | None = None) -> None:
        call.outcome = outcome
        call.place = None if offset is None else (partition, offset)
        call.ended_s = self._simulation.now_s

    async def _newest(self, mq: logmq.AsyncClient, topic: str, key: str) -> logmq.Record | None:
        """Read the key's history. A reader does not see what an open transaction hides, so that is no call."""
        began_s = self._simulation.now_s
        messages = [message async for message in mq.topic(topic).read(key=key)]
        places = [(message.partition, message.offset) for message in messages]
        if topic == GROWING and places:
            self._history.calls.append(
                Call(f"{topic}/{key}", began_s, (), "anything", "read", places[-1], places, self._simulation.now_s)
            )
        return messages[-1] if messages else None

    async def _write_if(self, mq: logmq.AsyncClient) -> None:
        topic = self._random.choice([MIXED, GROWING])
        key = self._key(topic)
        last = None if self._random.random() < 0.3 else await self._newest(mq, topic, key)

        for _ in range(self._random.randint(1, 3)):
            call = self._begin(topic, key, 1, "no value" if last is None else (last.partition, last.offset))
            value = None if self._random.random() < 0.2 else b"value"
            if self._random.random() < 0.1:
                self._simulation.network.lose_answers(current_party(), 0.3)
            try:
                last = await mq.topic(topic).send(value, key=key, headers={"name": call.names[0]}, if_last=last)
            except logmq.Conflict as conflict:
                return self._end(call, "conflict", conflict.partition, conflict.offset)
            except logmq.OutcomeUnknown:
                return None
            except logmq.TimedOut:
                return self._end(call, "refused")
            self._end(call, "stored", *last)

    async def _write_if_over_http(self, mq: logmq.AsyncClient) -> None:
        """Two messages at once. A request without an answer is repeated, with the same dedup id."""
        topic = self._random.choice([MIXED, GROWING])
        key = self._key(topic)
        last = await self._newest(mq, topic, key)
        call = self._begin(topic, key, 2, "no value" if last is None else (last.partition, last.offset))
        records = [{"key": key, "value": "value", "headers": {"name": name}, "dedup_id": name} for name in call.names]
        target = f"/topics/{topic}/records?if_last={'none' if last is None else f'{last.partition}-{last.offset}'}"

        while True:
            with suppress(OSError):
                async with asyncio.timeout(15):
                    status, answer = await self._simulation.http("POST", target, {"records": records})
                if status == 200:
                    return self._end(call, "stored", **answer["offsets"][-1])
                if status == 412:
                    return self._end(call, "conflict", answer["partition"], answer.get("offset"))
                assert status in {429, 503}, answer
            await asyncio.sleep(0.1)

    async def _write(self, mq: logmq.AsyncClient) -> None:
        key = self._key(MIXED)
        call = self._begin(MIXED, key, 1)
        self._end(call, "stored", *await mq.topic(MIXED).send(b"value", key=key, headers={"name": call.names[0]}))

    async def _write_in_transaction(self, mq: logmq.AsyncClient) -> None:
        """Its place is not reported, so it counts as a write whose outcome only the log tells."""
        key = self._key(MIXED)
        call = self._begin(MIXED, key, 1)
        with suppress(logmq.ServerError):
            async with mq.transaction() as transaction:
                transaction.send(mq.topic(MIXED), b"value", key=key, headers={"name": call.names[0]})
        await asyncio.sleep(1)
