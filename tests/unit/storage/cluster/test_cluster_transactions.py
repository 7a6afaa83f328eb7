"""Transactions when lanes change hands, and their stored form."""

from base64 import b64decode

from crc32c import crc32c
from tests.contract.transactions import T0, data, marker, part
from tests.simulation.cluster.virtual_time import run
from tests.unit.storage.cluster.brokers import Broker, brokers, settled

from logmq.model import Format
from logmq.storage.calls import all_stored
from logmq.storage.cluster.formats import (
    ProducerMark,
    Section,
    decode_header,
    decode_snapshot,
    encode_header,
)
from logmq.storage.cluster.log.lane import lane_from
from logmq.storage.engine import Aborted, Appended, ProducerBatch, Role
from logmq.storage.transactions import AbortEntry, LogTransactions, Undecided


def test_the_next_leader_knows_what_is_undecided_and_what_was_decided() -> None:
    """From the commits that the dead one made, and later from a checkpoint."""

    async def take_over() -> None:
        async with brokers("a") as (a,):
            await a.member.meta.create_topic("t", Format.BATCH, 1, {})
            await a.member.meta.refresh()
            decided = marker(7, Role.ABORT, decision=5)
            results = await a.member.store.append([part(7, 0, "a"), decided, data("b"), part(8, 0, "c")])
            assert all(isinstance(one, Appended) for one in results)
            last = a
            for name in ("b", "c"):
                last.crash()
                last = await Broker(a.world, name).start()
                await settled(last)
                store = last.member.store
                assert store.undecided(T0) == {8: 3}
                assert store.aborted(T0, 0, 10) == [Aborted(7, 0, 1)]
                assert (await store.read(T0, 0, 1000)).first_offset == 2
                assert store.bounds(T0).last_stable_offset == 3
                assert [one[:2] for one in all_stored(await store.append([decided]))] == [(1, 2)]
                await store.maintenance.checkpoint()
            last.crash()

    run(take_over())


def test_a_commit_with_the_first_magic_is_read() -> None:
    sections = [Section(1, 1, None, [], [ProducerMark.of(1, ProducerBatch(7, 0, 0, 1), Appended(0, 1, 0))])]
    header = encode_header(sections)
    assert header[:4] == b"LMQ2"
    assert decode_header(b"LMQ1" + header[4:]) == (sections, len(header))


COMMIT = "TE1RMgAAACYVxXvZkZgBAcCRlwEAAgADCQWSmQEHAAABAAEFAZkBBwD/AQECBQOAkAB4eXo="
SNAPSHOT = "kwEBkZcBAAQFkJGTBwCRk/8AkwECBZWBCJICBJGUAQAHAgEEAA=="
NUMBERED_COMMIT = "TE1RMgAAACp/hq1KkZgBAcCRlwEAAgADCQWSmgEHAAABAAEFAQCaAQcA/wEBAgUDzRJngJAAeHl6"
NUMBERED_SNAPSHOT = "kwEBkZgBAAIFkZcAAqd3YWwvYS8xAAMJBZGTBwCSkwAAkwABBZP/AJMBAgWVgJGUAQAHAgECAIEHzRJn"


def test_what_is_stored_can_be_read_for_ever() -> None:
    """A commit with an aborted transaction, and a checkpoint that also has an undecided one."""
    (section,), _ = decode_header(b64decode(COMMIT))
    assert [(mark.producer_id, mark.first_offset, mark.role) for mark in section.marks] == [(7, 0, 1), (7, 1, 3)]
    data = b64decode(SNAPSHOT)
    log = lane_from(decode_snapshot(data, crc32c(data))).logs[1]
    assert log.producers.transactions == LogTransactions({8: Undecided(2, 4)}, [AbortEntry(1, 0, 7, 2)], 1, 4, 0)
    assert log.producers.decisions() == {}


def test_numbers_of_decisions_can_be_read_for_ever() -> None:
    """Objects of older versions have none, and those versions ignore them."""
    (section,), _ = decode_header(b64decode(NUMBERED_COMMIT))
    assert [(mark.role, mark.decision) for mark in section.marks] == [(1, 0), (3, 4711)]
    data = b64decode(NUMBERED_SNAPSHOT)
    assert lane_from(decode_snapshot(data, crc32c(data))).logs[1].producers.decisions() == {7: 4711}
