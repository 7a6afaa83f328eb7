"""The newest record of a key, as from a table."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta
from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.consuming.newest import find_newest
from logmq.errors import ValuesOnly
from logmq.limits import PARTITION_COUNT_MAX
from logmq.model import Format
from logmq.protocols.http.context import context_of
from logmq.protocols.http.problems import NoRecord
from logmq.protocols.http.records.decoded_records import DecodingQuery, answers_of
from logmq.protocols.http.records.stored_records import Values
from logmq.protocols.http.requests.bodies import answer_json, query_of


class KeyQuery(DecodingQuery, frozen=True):
    """Where to look, and how to return the value."""

    partition: (
        Annotated[int, Meta(ge=0, lt=PARTITION_COUNT_MAX, description="only this partition, not that of the key")]
        | None
    ) = None
    values: Annotated[Values, Meta(description="json: a value that is JSON is given as JSON")] = "text"


async def newest_record(request: Request) -> Response:
    """Return the newest record of a key. Its value is null if the key was deleted."""
    query, context, key = query_of(request, KeyQuery), context_of(request), request.path_params["key"]
    topic, view = context.broker.topics.get(request.path_params["topic"]), query.view(query.values)
    if topic.format is Format.PLAIN:
        raise ValuesOnly(topic.name, "keys", "key")
    found = await find_newest(context.broker, topic, key.encode(), query.partition)
    if found is None:
        raise NoRecord(f"there is no record with this key in {topic.name}", "key")
    partition, record = found
    (answer,) = await answers_of(context, topic, partition.index, [record], view)
    return answer_json(answer)
