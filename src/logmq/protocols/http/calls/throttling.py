"""Quotas over HTTP: a user above its rate gets 429 with the time to wait, and streams are slowed down.

    calls that store records     refused while the user exceeds its `produce` rate; every body counts (bodies.py)
    calls that return records    refused while the user exceeds its `fetch` rate; the response counts
    streamed bodies and answers, live streams, WebSockets        continue at the rate

The table of calls has the quota of each.
"""

import asyncio
import math
from collections.abc import AsyncIterable, AsyncIterator

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from logmq.errors import Throttled
from logmq.limits import HTTP_QUOTA_WAIT_MAX_S
from logmq.protocols.http.access.sessions import session_of
from logmq.protocols.http.calls.api_route import ApiRoute, Endpoint
from logmq.security.buckets import Bucket

_MORE = {
    "produce": "this user has sent more than its quota allows (produce)",
    "fetch": "this user has read more than its quota allows (fetch)",
}


def throttled(route: ApiRoute, endpoint: Endpoint) -> Endpoint:
    """Wrap `endpoint` so that it enforces the user's quotas."""
    quota = route.quota
    if quota is None:
        return endpoint

    async def throttling(request: Request) -> Response:
        rates = session_of(request).rates
        bucket = rates.produce if quota == "produce" else rates.fetch
        if bucket is None:
            return await endpoint(request)
        _check(quota, bucket)
        response = await endpoint(request)
        return _metered(response, bucket) if quota == "fetch" else response

    return throttling


def _check(quota: str, bucket: Bucket) -> None:
    """Raise Throttled, with the time to wait, if a user has exceeded this quota."""
    delay_s = bucket.delay()
    if delay_s > 0:
        raise Throttled(_MORE[quota], math.ceil(delay_s * 1000))


def _metered(response: Response, bucket: Bucket) -> Response:
    if isinstance(response, StreamingResponse):
        response.body_iterator = _at_its_rate(response.body_iterator, bucket)
    elif isinstance(body := getattr(response, "body", None), bytes):
        bucket.spend(len(body))
    return response


async def _at_its_rate(pieces: AsyncIterable[str | bytes | memoryview], bucket: Bucket) -> AsyncIterator[bytes]:
    async for piece in pieces:
        data = piece.encode() if isinstance(piece, str) else bytes(piece)
        await bucket.paid()
        bucket.spend(len(data))
        yield data


async def wait_to_produce(request: Request) -> None:
    """Wait until a streamed body may continue. Raises: Throttled: the client would have to wait too long."""
    bucket = session_of(request).rates.produce
    if bucket is None:
        return
    if bucket.delay() > HTTP_QUOTA_WAIT_MAX_S:
        _check("produce", bucket)
    await bucket.paid()


async def wait_for_quota(quota: str, bucket: Bucket) -> None:
    """Wait for as long as the user's present debt takes to pay off. Raises: Throttled: that would be too long."""
    if (delay_s := bucket.delay()) > HTTP_QUOTA_WAIT_MAX_S:
        _check(quota, bucket)
    if delay_s > 0:
        await asyncio.sleep(delay_s)
