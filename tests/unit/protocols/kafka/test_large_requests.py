"""A request that names thousands of things does not keep the broker from its other clients."""

import struct
import threading
from pathlib import Path
from typing import Any

import pytest
from bench.waits.kafka_requests import GIVEN, large_request
from tests.support.waiting import answer_of
from tests.unit.other_task import Other
from tests.unit.protocols.kafka.admin_session import AdminSession, admin_session

from logmq.config import Config
from logmq.limits import KAFKA_REQUEST_ITEMS_MAX
from logmq.protocols.kafka import dispatch
from logmq.protocols.kafka.api import APIS
from logmq.protocols.kafka.dispatch import answer
from logmq.protocols.kafka.framing import BadFrame, Frames
from logmq.protocols.kafka.messages import MalformedKafkaRequest, read_request
from logmq.protocols.kafka.produce_request import TooManyItems, read_produce
from logmq.wire.kafka_writer import uvarint

_ITEM_COUNT = 1000
_ITEM_COUNTS = {"metadata": 2500}
"""Of the APIs whose items are so cheap that a turn has more of them."""
_TURN_COUNT_MIN = 9
_LISTS = (
    "alter_client_quotas", "alter_configs", "alter_user_scram_credentials", "consumer_group_describe", "create_acls",
    "create_partitions", "create_topics", "delete_acls", "delete_groups", "delete_records", "delete_topics",
    "describe_configs", "describe_groups", "describe_producers", "describe_topic_partitions", "fetch",
    "find_coordinator", "incremental_alter_configs", "list_offsets", "metadata", "offset_commit", "offset_fetch",
    "offset_for_leader_epoch", "produce",
)  # fmt: skip
"""The APIs whose requests are lists."""


async def send(client: AdminSession, name: str, count: int) -> Any:
    api = next(api for api in APIS.values() if api.name == name)
    (frame,) = Frames(1 << 20).feed(large_request(api, count, GIVEN.get(name, {})))
    response = await answer_of(answer(frame, client.context))
    return b"".join(response) if isinstance(response, list) else response


@pytest.mark.parametrize("name", _LISTS)
async def test_others_have_their_turn(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """Also if the client has no right to any of the things that it names, and without the help of threads."""
    monkeypatch.setattr(dispatch, "LARGE_REQUEST_SIZE", 1 << 30)
    monkeypatch.setattr(dispatch, "is_small", lambda fields: True)
    config = Config(data_dir=tmp_path, authentication="required")
    async with admin_session(tmp_path, config) as client:
        nobody = client.as_user("nobody")
        other = Other()
        response = await send(nobody, name, _ITEM_COUNTS.get(name, _ITEM_COUNT))
        assert struct.unpack_from(">i", response) == (len(response) - 4,)
        assert await other.leave() >= _TURN_COUNT_MIN


@pytest.mark.parametrize("name", ["metadata", "describe_groups"])
async def test_a_thread_decodes_them(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    """Decoding cannot pause, so it stays off the event loop: for handlers of frames, and of decoded requests."""
    threads = []

    def noting(*request: Any) -> Any:
        threads.append(threading.current_thread())
        return read_request(*request)

    monkeypatch.setattr(dispatch, "read_request", noting)
    async with admin_session(tmp_path, Config(data_dir=tmp_path, authentication="required")) as client:
        await send(client.as_user("nobody"), name, 2000)
    assert len(threads) == 1 and threads[0] is not threading.current_thread()


def test_a_request_with_too_many_items_is_refused() -> None:
    """Before memory is taken for them."""
    api = APIS[15]
    names = struct.pack(">i", KAFKA_REQUEST_ITEMS_MAX + 1) + b"\0\0" * (KAFKA_REQUEST_ITEMS_MAX + 1)
    with pytest.raises(MalformedKafkaRequest, match="more than 250000"):
        read_request(api.key, 0, names, 0)


def tagged_fields(count):
    return uvarint(count) + b"\x7f\0" * count


def produce_frame(version, rest):
    """A Produce request of which `rest` is everything after the client id."""
    request = struct.pack(">hhih", 0, version, 1, -1) + rest
    (frame,) = Frames(1 << 20).feed(struct.pack(">i", len(request)) + request)
    return frame


@pytest.mark.parametrize("negative_count", [-1, -(2**31)])
def test_a_negative_count_does_not_raise_the_item_limit(negative_count):
    first = b"\0\1a" + struct.pack(">i", negative_count)
    second = b"\0\1b" + struct.pack(">i", 9) + struct.pack(">ii", 0, -1) * 9
    frame = produce_frame(3, struct.pack(">hhii", -1, 1, 1000, 2) + first + second)
    assert [len(topic.partitions) for topic in read_produce(frame, items_max=11).topics] == [0, 9]
    with pytest.raises(TooManyItems):
        read_produce(frame, items_max=10)


def test_tagged_fields_count_as_items():
    """Skipping one takes as long as reading an item of an array."""
    frame = produce_frame(9, b"\0\0" + struct.pack(">hi", 1, 1000) + b"\1" + tagged_fields(11))
    assert read_produce(frame, items_max=11).topics == []
    with pytest.raises(TooManyItems):
        read_produce(frame, items_max=10)
    with pytest.raises(MalformedKafkaRequest, match="more than 250000"):
        read_request(APIS[16].key, 3, tagged_fields(KAFKA_REQUEST_ITEMS_MAX + 1), 0)


def test_the_tagged_fields_of_a_header_are_limited():
    with pytest.raises(BadFrame, match="more than 1000 items"):
        produce_frame(9, tagged_fields(1001))
