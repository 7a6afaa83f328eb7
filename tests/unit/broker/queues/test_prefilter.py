"""The prefilter of a search saves decoding, and never changes what is found."""

import asyncio
import json
import sys
from random import Random
from unittest.mock import Mock

import pytest
from tests.unit.broker.queues.rig import GROUP, TOPIC, Rig, on_both_engines_slowly, on_one_broker
from tests.unit.broker.queues.test_search import enqueue, set_up

from logmq.broker.queues.tools import prefilter, search_logs, search_records
from logmq.broker.queues.tools.needle import Needle
from logmq.broker.queues.tools.selection import JobSelection
from logmq.wire.job_records import new_uuid
from logmq.wire.jobs import Outcome

VALUES = ["Hauptstraße", "ADA@example.com", "a/b\nc", "Zoë", "order-17", 37, -37, 37.0, 1370, "37", [37]]
WORDS = ["hauptstrasse", "ada@", 'to="a/b\\nc', "zoë", "r-17", "37", "mail(to=1370", "declined", "0-50"]
ARGUMENTS = ["to=37", "to=-37", 'to="37"', "to.0=37", "to=Hauptstraße", "to=ADA@example.com", 'to="a/b\\nc"']


async def ids_of(rig: Rig, wanted: JobSelection) -> list[str]:
    ids, cursor = [], ""
    while cursor is not None:
        page = await rig.broker.queues.search.page(GROUP, [TOPIC], wanted, cursor, 3)
        ids += [job.id for job in page.jobs]
        cursor = page.next
    return sorted(ids)


@on_both_engines_slowly
async def test_it_finds_the_same_jobs(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    random = Random(1)
    await set_up(rig, queue_backoff_ms="1h")
    uuids = []
    for value in random.sample(4 * VALUES, 4 * len(VALUES)):
        uuids.append(new_uuid(rig.clock.now_ms()))
        call = {"task": "mail", "id": uuids[-1], "kwargs": {"to": value}}
        await rig.send(json.dumps(call, ensure_ascii=random.random() < 0.5).encode(), b"{}")
    for job in await rig.take(60, lock_ms=600_000):
        outcome = random.choice([Outcome.RETRY, Outcome.REJECT, *[Outcome.DONE] * 6])
        await rig.ack(job, outcome=outcome, reason="Declined")
        await asyncio.sleep(0.5)

    words = [*WORDS, uuids[3], uuids[4].replace("-", ""), uuids[-2]]
    searches = [JobSelection(words=[word]) for word in words] + [JobSelection(argument=one) for one in ARGUMENTS]
    monkeypatch.setattr(search_logs, "_UNFILTERED_COUNT", sys.maxsize)
    expected = [await ids_of(rig, one) for one in searches]
    assert all(expected)

    monkeypatch.setattr(search_logs, "_UNFILTERED_COUNT", 0)
    monkeypatch.setattr(search_records, "_PREFILTERED_COUNT", 2)
    monkeypatch.setattr(prefilter, "_SPAN_COUNT", 7)
    assert [await ids_of(rig, one) for one in searches] == expected


@on_one_broker
async def test_few_records_are_decoded_if_none_matches(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    await set_up(rig)
    for _ in range(3):
        await enqueue(rig, *range(1000, 1500))
        await rig.ack(*await rig.take(500))
    await asyncio.sleep(10)

    monkeypatch.setattr(search_records, "stored_end_of", decode := Mock(wraps=search_records.stored_end_of))
    assert await ids_of(rig, JobSelection(words=["missing"])) == await ids_of(rig, JobSelection(argument="to=37")) == []
    assert decode.call_count < 500


def test_it_knows_every_character_that_folds_to_ascii() -> None:
    for character in map(chr, range(128, 0x20000)):
        if letters := character.casefold().encode("ascii", "ignore"):
            assert Needle(letters).is_in(character.encode())
            assert Needle(letters).is_in(json.dumps(character).encode())
