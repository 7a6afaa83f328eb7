"""Topics and groups with their sizes and lag: all of them with a request or two, over HTTP."""

from __future__ import annotations

from collections.abc import AsyncIterator
from urllib.parse import urlencode

import msgspec

from logmq.client.errors import ClientError, ProtocolViolation
from logmq.client.http_link import HttpLink, RequestRefused

_PAGE_SIZE = 10_000


class ListedTopic(msgspec.Struct, frozen=True, rename={"partitions": "partition_count", "records": "record_count"}):
    """A topic in the list; how many records there are is not known of a plain topic."""

    name: str
    partitions: int
    format: str
    size_bytes: int
    records: int | None = None
    appended_records: int | None = None
    appended_bytes: int = 0
    """These two grow with all that arrives."""
    record_count_exact: bool = True
    """False if `records` is only an upper bound."""
    compacted: bool | None = None
    """None if the user may not see the topic's settings."""


class ListedJobs(msgspec.Struct, frozen=True, rename={"workers": "worker_count", "problems": "problem_count"}):
    """The sums over the queues of a group."""

    ready: int
    delayed: int
    running: int
    dead: int
    workers: int
    problems: int


class ListedGroup(msgspec.Struct, frozen=True, rename={"name": "group", "members": "member_count"}):
    """A group in the list. `lag` adds up messages and bytes; it is all that brokers of earlier versions tell."""

    name: str
    state: str
    members: int
    lag: int
    lag_records: int | None = None
    """The unread messages in its batch topics; None if it has no such topic."""
    lag_records_exact: bool = True
    """False if `lag_records` is only an upper bound."""
    lag_bytes: int | None = None
    """The unread bytes in its plain topics; None if it has no such topic."""
    jobs: ListedJobs | None = None
    """None unless the group works on queues."""


class BrokerCounters(msgspec.Struct, frozen=True):
    """What a broker has done since its start, and what it has now; `requests` are by protocol."""

    appended_records: int
    appended_bytes: int
    read_bytes: int
    requests: dict[str, int]
    errors: int
    connections: dict[str, int]
    disk_free_bytes: int


class _Page(msgspec.Struct):
    topics: list[ListedTopic] = []
    groups: list[ListedGroup] = []
    next: str | None = None


async def listed_topics(link: HttpLink, *, internal: bool = False) -> list[ListedTopic]:
    """All topics by name. Raises: NoListing; RequestRefused, CannotConnect, ConnectionLost."""
    query = {"internal": "true"} if internal else {}
    return [topic async for page in _pages(link, "/topics", query) for topic in page.topics]


async def listed_groups(link: HttpLink) -> list[ListedGroup]:
    """All groups by name. Raises: as `listed_topics`."""
    return [group async for page in _pages(link, "/groups", {}) for group in page.groups]


async def broker_counters(link: HttpLink) -> BrokerCounters:
    """The counters of the broker that is asked. Raises: as `listed_topics`."""
    return msgspec.json.decode(await ask_http(link, "/broker/statistics"), type=BrokerCounters)


class NoListing(ClientError):
    """The port takes no HTTP; the text protocol has names alone."""

    def __init__(self) -> None:
        super().__init__("this port does not serve HTTP, which is needed for sizes, rates and lag")


async def _pages(link: HttpLink, path: str, query: dict[str, str]) -> AsyncIterator[_Page]:
    after: str | None = ""
    while after is not None:
        answer = await ask_http(link, f"{path}?{urlencode({**query, 'limit': _PAGE_SIZE, 'after': after})}")
        page = msgspec.json.decode(answer, type=_Page)
        yield page
        after = page.next


async def ask_http(link: HttpLink, target: str, method: str = "GET", body: bytes = b"") -> bytes:
    """The body of the answer to a request. Raises: as `listed_topics`."""
    try:
        return await link.ask(method, target, body)
    except ProtocolViolation:
        raise NoListing from None
    except RequestRefused as error:
        if error.code == "WRONG_PROTOCOL":
            raise NoListing from None
        raise
