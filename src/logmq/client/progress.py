"""Follows long calls that report their progress as Server-Sent Events, such as copies of topics."""

from collections.abc import AsyncGenerator
from contextlib import aclosing

from logmq.client.errors import ProtocolViolation
from logmq.client.http_link import HttpLink, refusal_in
from logmq.wire.http.call import HttpRequest
from logmq.wire.http.decoding import decode_answer


async def progress_reports[A](link: HttpLink, request: HttpRequest[A]) -> AsyncGenerator[A]:
    """Send a request, and yield its progress until the broker has finished. Closing the iterator early disconnects.

    Durability: once the iteration ends. Raises: RequestRefused, CannotConnect, ConnectionLost.
    """
    assert request.answer is not None
    async with aclosing(link.events(request)) as events:
        async for name, data in events:
            if name == "problem":
                raise refusal_in(data)
            yield decode_answer(data, request.answer)
            if name == "end":
                return
    raise ProtocolViolation("the broker stopped reporting progress before it had finished")


async def last_report[A](link: HttpLink, request: HttpRequest[A]) -> A:
    """Send a request, and return its result. Each report restarts the link's timeout. Raises: as `progress_reports`."""
    async with aclosing(progress_reports(link, request)) as reports:
        async for report in reports:
            last = report
    return last
