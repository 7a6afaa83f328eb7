"""Stores the records and markers of transactions."""

from tests.unit.protocols.http.http_session import HttpStage

from logmq.storage.engine import Append, Appended


async def put(http: HttpStage, *appends: Append) -> None:
    results = await http.broker.append(appends)
    assert all(isinstance(one, Appended) for one in results), results
