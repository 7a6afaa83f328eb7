"""LookUpJob needs the same rights as the HTTP call, and declines whatever it cannot answer."""

import msgspec
import pytest
from tests.unit.protocols.kafka.admin_session import admin_session

from logmq.config import Config
from logmq.model import TopicPartition
from logmq.protocols.kafka.framing import BadFrame, Frame
from logmq.protocols.kafka.handlers.job_lookups import look_up_job_frame
from logmq.records.records import BatchRecord, encode
from logmq.storage.engine import Append
from logmq.wire.job_lookups import LOOK_UP_JOB, JobLookup, JobLookupResponse

RIGHTS = ["allow alice describe group:g", "allow alice read topic:t"]
UUID = "0199c0de-0000-7000-8000-000000000001"


@pytest.fixture
async def client(tmp_path):
    async with admin_session(tmp_path, Config(data_dir=tmp_path, authentication="required")) as session:
        await session.make("t")
        await session.broker.queues.open("g", "t")
        await session.put("t", 1)
        yield session


async def look_up(client, request):
    frame = Frame(LOOK_UP_JOB, 0, 1, "", msgspec.msgpack.encode(request), 0)
    response = await look_up_job_frame(frame, client.as_user("alice").context)
    return msgspec.msgpack.decode(response[8:], type=JobLookupResponse).job


@pytest.mark.parametrize("rights", [RIGHTS, RIGHTS[::-1]])
async def test_it_needs_both_rights(client, rights):
    for right in rights:
        assert await look_up(client, JobLookup("g", "t", "0-0")) is None
        await client.allow(right)
    assert (await look_up(client, JobLookup("g", "t", "0-0"))).id == (0, 0)


async def test_another_queue_is_searched_only_on_request_and_with_the_right_to_read_it(client):
    await client.make("u")
    await client.broker.queues.open("g", "u")
    call = encode([BatchRecord(0, 0, None, msgspec.json.encode({"task": "ship", "id": UUID}))])
    await client.broker.records.append([Append(TopicPartition("u", 0), call, (0,), (0,), 1, 0)])
    for right in RIGHTS:
        await client.allow(right)
    assert await look_up(client, JobLookup("g", "t", UUID, in_any_queue=True)) is None

    await client.allow("allow alice read topic:u")
    assert await look_up(client, JobLookup("g", "t", UUID)) is None
    assert (await look_up(client, JobLookup("g", "t", UUID, in_any_queue=True))).id == (0, 0)


async def test_wrong_requests_are_declined_or_refused(client):
    for right in RIGHTS:
        await client.allow(right)
    for job in ("", "0-7", "7-0", "-1-0", "0-" + "9" * 5000, "00000000-0000-0000-0000-000000000000"):
        assert await look_up(client, JobLookup("g", "t", job)) is None
    with pytest.raises(BadFrame):
        await look_up(client, ["g"])
