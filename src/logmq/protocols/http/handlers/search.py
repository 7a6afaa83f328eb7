"""Searches a topic from start to end and reports progress, as Server-Sent Events (WHATWG HTML, 9.2).

    event: match       data: a record
    event: progress    data: {"partition": 0, "offset": 5000, "end_offset": 90000, "scanned_records": 5000, ...}
    event: problem     data: a problem document: something could not be searched; the search continues after it
    event: end         data: {"reason": "end", "scanned_records": 90000, ...}

A thread scans the log slice by slice, so that other requests are served meanwhile.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Literal

from starlette.requests import Request
from starlette.responses import Response

from logmq.broker.consuming.chunks import read
from logmq.broker.consuming.searching import FIELDS, Text, search
from logmq.errors import Damaged, LogMQError, OffsetOutOfRange, Throttled, Unavailable, UnreadableBatch
from logmq.limits import HTTP_SEARCH_SLICE_SIZE, HTTP_SEARCHES_MAX
from logmq.model import TopicPartition
from logmq.protocols.http.access.sessions import access_of
from logmq.protocols.http.context import HttpContext, context_of
from logmq.protocols.http.problems import InvalidInput, problem_of
from logmq.protocols.http.records.decoded_search import search_decoded
from logmq.protocols.http.records.offsets import resolve_offset
from logmq.protocols.http.records.stored_records import RecordView, answers_of, view_of
from logmq.protocols.http.requests.bodies import answer_events, event_of, query_of
from logmq.protocols.http.requests.long_poll import cancel_on_disconnect
from logmq.security.access import Access, Operation, ResourceType
from logmq.wire.http.records import RecordAnswer, SearchEnd, SearchProgress, SearchQuery

_PROGRESS_INTERVAL_S = 0.2
_RETRY_AFTER_MS = 1000


async def search_records(request: Request) -> Response:
    """Search records, and return matches as they are found."""
    query, context = query_of(request, SearchQuery), context_of(request)
    fields = query.fields.split(",")
    if not set(fields) <= set(FIELDS):
        raise InvalidInput(f"use one or more of {', '.join(FIELDS)} with commas between", "in")
    topic = context.broker.topics.get(request.path_params["topic"])
    partitions = topic.partitions() if query.partition is None else [TopicPartition(topic.name, query.partition)]
    await context.broker.sync_acknowledged(partitions)
    starts = [await resolve_offset(context, partition, query.offset) for partition in partitions]
    if context.searches.locked():
        raise Throttled(f"{HTTP_SEARCHES_MAX} searches are running, which is the limit; retry later", _RETRY_AFTER_MS)
    if request.method == "HEAD":
        return answer_events(())
    text = Text(query.query, fields, ignore_case=query.ignore_case)
    events = Search(context, access_of(request), text, query.until, query.matches_max, view_of(query)).run(
        list(zip(partitions, starts, strict=True))
    )
    return answer_events(events)


class Search:
    """One search."""

    def __init__(
        self, context: HttpContext, access: Access, text: Text, until: int, matches_max: int, view: RecordView
    ) -> None:
        self._context = context
        self._access = access
        self._text = text
        self._until = until
        self._view = view
        self._matches_left = self._matches_max = matches_max
        self._progress = SearchProgress(0, 0, 0)
        self._reported_s = context.clock.monotonic()

    async def run(self, places: list[tuple[TopicPartition, int]]) -> AsyncIterator[bytes]:
        """The events, partition by partition."""
        async with self._context.searches:
            for partition, offset in places:
                try:
                    async for event in self._scan(partition, offset):
                        yield event
                except LogMQError as error:
                    if not (isinstance(error, Unavailable) and self._reason() == "stopping"):
                        yield event_of("problem", problem_of(error))
                if self._reason() != "end":
                    break
            yield event_of("progress", self._progress)
            yield event_of("end", self._end())

    def _reason(self) -> Literal["end", "matches_max", "stopping"]:
        if self._matches_left == 0:
            return "matches_max"
        return "stopping" if self._context.stopping.is_set() else "end"

    def _end(self) -> SearchEnd:
        progress, found = self._progress, self._matches_max - self._matches_left
        return SearchEnd(
            self._reason(), found, progress.scanned_records, progress.scanned_bytes, progress.undecoded_records
        )

    async def _scan(self, partition: TopicPartition, offset: int) -> AsyncIterator[bytes]:
        """The events of one partition, up to its current end. Raises: LogMQError: the search cannot continue."""
        progress = self._progress
        await self._context.broker.refresh_bounds([partition])
        end = min(self._until, self._context.broker.records.bounds(partition).last_stable_offset)
        progress.partition, progress.offset, progress.end_offset = partition.index, min(offset, end), end
        yield event_of("progress", progress)
        while progress.offset < end and self._reason() == "end":
            try:
                async with cancel_on_disconnect(self._context):  # the response itself detects a disconnect
                    matches = await self._scan_slice(partition)
            except (Damaged, UnreadableBatch) as error:
                yield event_of("problem", problem_of(error))
                progress.offset = max(error.next_offset, progress.offset + 1)
                continue
            except OffsetOutOfRange as error:  # deleted meanwhile
                progress.offset = max(error.log_start_offset, progress.offset + 1)
                continue
            for match in matches:
                yield event_of("match", match)
            if (now_s := self._context.clock.monotonic()) - self._reported_s >= _PROGRESS_INTERVAL_S:
                self._reported_s = now_s
                yield event_of("progress", progress)

    async def _scan_slice(self, partition: TopicPartition) -> list[RecordAnswer]:
        """The matches in the next slice. Raises: LogMQError."""
        progress = self._progress
        self._access.require(Operation.READ, ResourceType.TOPIC, partition.topic)  # it may have been revoked meanwhile
        topic = self._context.broker.topics.check_partition(partition)
        chunk = await read(self._context.broker, partition, progress.offset, HTTP_SEARCH_SLICE_SIZE)
        what = (topic, chunk, progress.offset, progress.end_offset, self._text, self._matches_left)
        if self._view.decodes:
            found = await search_decoded(self._context, *what, self._view)
        else:
            found = await asyncio.to_thread(search, *what)
        matches = await answers_of(self._context, topic, partition.index, found.matches, self._view)
        self._matches_left -= len(matches)
        progress.scanned_records += found.record_count
        progress.undecoded_records += found.undecoded_count
        progress.scanned_bytes += len(chunk.data)
        progress.offset = max(found.next_offset, progress.offset + 1)
        return matches
