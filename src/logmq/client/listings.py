"""Lists of topics, groups, queues, jobs and schedules, which the HTTP API returns in pages."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import msgspec
from msgspec import Raw
from msgspec.structs import replace

from logmq.client.errors import ClientError, ProtocolViolation
from logmq.client.http_link import Caller, RequestRefused
from logmq.limits import JOBS_LISTED_MAX
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.decoding import decode_answer
from logmq.wire.http.groups import LIST_GROUPS, GroupLine, GroupsQuery
from logmq.wire.http.queues import LIST_JOBS, LIST_QUEUES, JobsQuery, QueueLine, QueuesQuery
from logmq.wire.http.schedules import LIST_SCHEDULES, ScheduleAnswer, SchedulesQuery
from logmq.wire.http.topics import LIST_TOPICS, TopicLine, TopicsQuery

_PAGE_SIZE = 10_000


class NoListing(ClientError):
    """The port does not serve HTTP. The text protocol lists only names."""

    def __init__(self) -> None:
        super().__init__("this port does not serve HTTP, which this request needs; use the broker's main port")


@contextmanager
def needing_http() -> Iterator[None]:
    """Raise `NoListing` if a request in this block finds that the port does not serve HTTP."""
    try:
        yield
    except ProtocolViolation:
        raise NoListing from None
    except RequestRefused as error:
        if error.code == "WRONG_PROTOCOL":
            raise NoListing from None
        raise


async def listed_topics(caller: Caller, *, internal: bool = False) -> list[TopicLine]:
    """All topics, sorted by name. Raises: NoListing, and the errors of `caller`."""

    def page(after: str, _: int) -> HttpRequest[Any]:
        return LIST_TOPICS(TopicsQuery(internal=internal, after=after, limit=_PAGE_SIZE))

    with needing_http():
        return (await _listed(caller, page, "topics", list[TopicLine]))[0]


async def listed_groups(caller: Caller) -> list[GroupLine]:
    """All groups, sorted by name. Raises: NoListing, and the errors of `caller`."""

    def page(after: str, _: int) -> HttpRequest[Any]:
        return LIST_GROUPS(GroupsQuery(after=after, limit=_PAGE_SIZE))

    with needing_http():
        return (await _listed(caller, page, "groups", list[GroupLine]))[0]


async def listed_queues(caller: Caller) -> list[QueueLine]:
    """The queues of all groups, sorted by group and topic."""
    return (await _listed(caller, lambda after, _: LIST_QUEUES(QueuesQuery(after=after)), "queues", list[QueueLine]))[0]


async def listed_jobs[T](
    caller: Caller, group: str, topic: str, query: JobsQuery, limit: int | None, kind: type[list[T]]
) -> tuple[list[T], bool]:
    """The first jobs of a query, and whether there are more. `kind` is `list[JobAnswer]`, or a list of plain JSON."""

    def page(after: str, count: int) -> HttpRequest[Any]:
        size = JOBS_LISTED_MAX if limit is None else min(JOBS_LISTED_MAX, limit - count)
        return LIST_JOBS(replace(query, after=after, limit=size), group=group, topic=topic)

    return await _listed(caller, page, "jobs", kind, limit)


async def listed_schedules(caller: Caller, topic: str | None, *, messages: bool = False) -> list[ScheduleAnswer]:
    """The schedules of one topic or of all, sorted by topic and name. Raises: the errors of `caller`."""

    def page(after: str, _: int) -> HttpRequest[Any]:
        return LIST_SCHEDULES(SchedulesQuery(topic, after, messages=messages))

    return (await _listed(caller, page, "schedules", list[ScheduleAnswer]))[0]


async def _listed[T](
    caller: Caller,
    page: Callable[[str, int], HttpRequest[Any]],
    field: str,
    kind: type[list[T]],
    limit: int | None = None,
) -> tuple[list[T], bool]:
    """The items in a `field` of all pages, up to `limit`, and whether there are more.

    `page` builds the request for a page from its cursor and the number of items so far.
    """
    items: list[T] = []
    after: str | None = ""
    while after is not None and len(items) != limit:
        fields = await caller.call(page(after, len(items)).with_answer(dict[str, Raw]))
        items += decode_answer(fields.get(field, b"[]"), kind)
        after = msgspec.json.decode(fields.get("next", b"null"))
    return items, after is not None
