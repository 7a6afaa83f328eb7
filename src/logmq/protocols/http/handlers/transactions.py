"""Transactions: records for several topics and the offsets of groups, stored atomically in one request."""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.groups.entries import StoredOffset
from logmq.model import TopicPartition
from logmq.protocols.http.access.sessions import access_of, session_of
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.problems import InvalidInput
from logmq.protocols.http.records.new_records import contents_of
from logmq.protocols.http.records.producing import RecordWriter, check_record_count, places_of
from logmq.protocols.http.requests.bodies import answer_json, body_of, check_object_count, decoded, utf8_of
from logmq.protocols.ingest import EncodedRecords
from logmq.runtime.turns import in_turns
from logmq.security.access import Operation, ResourceType
from logmq.storage.calls import wait_for_capacity
from logmq.wire.http.transactions import GroupOffset, NewTransaction, TopicPlaced, TopicRecord, TransactionAnswer


async def run_transaction(request: Request) -> Response:
    """Store records and offsets, all or nothing. Durability: the same as for produced records."""
    check_object_count(data := utf8_of(await body_of(request)))
    body, context = decoded(data, _NEW_TRANSACTION), context_of(request)
    if not body.records and not body.offsets:
        raise InvalidInput("there is nothing to store; send at least one record", "records")
    check_record_count(len(body.records))
    offsets = await _offsets(request, context, body.offsets)
    by_topic: dict[str, list[int]] = {}
    for number, record in enumerate(body.records):
        by_topic.setdefault(record.topic, []).append(number)
    with ExitStack() as until_stored:
        prepared = {
            topic: await _prepared(request, topic, numbers, body.records, until_stored)
            for topic, numbers in by_topic.items()
        }
        await wait_for_capacity(context.broker.records)
        appends = [one.append for each in prepared.values() for one in each]
        stored = iter(await context.broker.atomic_writer.store(appends, offsets))
    places: dict[int, TopicPlaced] = {}
    for topic, numbers in by_topic.items():
        found = places_of([(one, next(stored)) for one in prepared[topic]])
        places.update(zip(numbers, [TopicPlaced(topic, one.partition, one.offset) for one in found], strict=True))
    return answer_json(TransactionAnswer([places[number] for number in range(len(places))]))


async def _prepared(
    request: Request, name: str, numbers: Sequence[int], records: Sequence[TopicRecord], until_stored: ExitStack
) -> list[EncodedRecords]:
    """The appends for the records of one topic, which have these numbers in the request. Raises: LogMQError."""

    def field(index: int) -> str:
        return f"records[{numbers[index]}]."

    contents = contents_of([records[number] for number in numbers], field)
    return await RecordWriter(context_of(request), session_of(request), name).prepare(contents, field, until_stored)


async def _offsets(
    request: Request, context: HttpContext, given: Sequence[GroupOffset]
) -> Mapping[str, Mapping[TopicPartition, StoredOffset]]:
    """The offsets by group. Raises: LogMQError."""
    offsets: dict[str, dict[TopicPartition, StoredOffset]] = {}
    access, now_ms = access_of(request), context.clock.now_ms()
    async for index, each in in_turns(enumerate(given)):
        partition, of_group = TopicPartition(each.topic, each.partition), offsets.setdefault(each.group, {})
        if partition in of_group:
            raise InvalidInput(f"{partition} appears twice for {each.group}", f"offsets[{index}]")
        access.require(Operation.READ, ResourceType.GROUP, each.group)
        access.require(Operation.READ, ResourceType.TOPIC, each.topic)
        await context.broker.topics.find(each.topic)
        context.broker.topics.check_partition(partition)
        of_group[partition] = StoredOffset(each.offset, now_ms)
    return offsets


_NEW_TRANSACTION = msgspec.json.Decoder(NewTransaction)
