"""A transaction of the low-level client: messages for several topics and offsets of groups, stored atomically."""

from contextlib import suppress

import msgspec

from logmq.client.address import Address
from logmq.client.errors import ServerError
from logmq.client.http_link import HttpLink
from logmq.client.records import read_records
from logmq.client.requests import Payload
from logmq.model import check_topic_name
from logmq.values.arguments import payload_bytes
from logmq.wire.http.producing import NO_TEXT
from logmq.wire.http.records import Base64
from logmq.wire.http.transactions import RUN_TRANSACTION, GroupOffset, NewTransaction, TopicPlaced, TopicRecord

TopicPlace = TopicPlaced
"""Where a message is stored."""


class Transaction:
    """Collects messages and offsets, which are sent together when its block ends without an exception."""

    def __init__(self, address: Address, timeout_s: float) -> None:
        self._address = address
        self._timeout_s = timeout_s
        self._records: list[TopicRecord] = []
        self._offsets: list[GroupOffset] = []
        self.places: list[TopicPlace] = []
        """Where the messages are stored, in their order, once the block has ended."""

    def produce(
        self, topic: str, payload: Payload, *, key: Payload | None = None, partition: int | None = None
    ) -> None:
        """Add a message. Without a partition it goes to that of its key, or without a key to partition 0."""
        check_topic_name(topic)
        value, raw_key = _field(payload, "payload"), NO_TEXT if key is None else _field(key, "key")
        chosen = (partition or 0) if key is None or partition is not None else None
        self._records.append(TopicRecord(value, raw_key, partition=chosen, topic=topic))

    def commit(self, group: str, topic: str, offset: int, *, partition: int = 0) -> None:
        """Add the offset that a group without members reaches: a message's `next_offset` once it is processed."""
        self._offsets.append(GroupOffset(check_topic_name(topic), partition, offset, group=group))

    async def __aenter__(self) -> Transaction:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is None:
            await self.store()

    async def store(self) -> None:
        """Store everything. Durability: as `Connection.produce`.

        Raises: CannotConnect; ServerError: nothing was stored; ConnectionLost: whether it was is unknown.
        """
        if not self._records and not self._offsets:
            return
        async with HttpLink(self._address, self._timeout_s) as link:
            offsets = [await _without_false_lag(link, one) for one in self._offsets]
            self.places = (await link.call(RUN_TRANSACTION(NewTransaction(self._records, offsets)))).offsets


async def _without_false_lag(link: HttpLink, committed: GroupOffset) -> GroupOffset:
    """Move an offset that follows the last message to the end of the log, as `Connection.commit` does."""
    offset = committed.offset
    if isinstance(offset, int) and offset > 0:
        with suppress(ServerError):  # the transaction has the same error, if it matters
            found, end = await read_records(link, committed.topic, committed.partition, offset - 1, 2)
            if [one.offset for one in found] == [offset - 1]:
                return msgspec.structs.replace(committed, offset=end)
    return committed


def _field(payload: Payload, name: str) -> msgspec.Raw:
    return msgspec.Raw(
        msgspec.json.encode(payload if isinstance(payload, str) else Base64(payload_bytes(payload, name)))
    )
