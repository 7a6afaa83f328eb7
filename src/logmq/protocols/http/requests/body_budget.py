"""Limits the memory for request bodies of all clients together, since many large ones may arrive at once.

Small bodies do not count, so that their senders are served whatever others do. Memory is claimed as a body arrives and
released with the response; a request that finds none is asked to retry. Within that limit, a large body also waits
for its turn in the broker's account for data in transit.
"""

from __future__ import annotations

from typing import cast

from starlette.requests import HTTPConnection
from starlette.types import ASGIApp, Receive, Scope, Send

from logmq.errors import Throttled
from logmq.limits import HTTP_BODIES_SIZE_MAX, HTTP_SMALL_BODY_SIZE
from logmq.protocols.http.context import context_of
from logmq.runtime.transit import Share

_KEY = "logmq.body_budget"
_RETRY_AFTER_MS = 1000


class BodyBudget:
    """ASGI middleware that gives each request a claim on the memory."""

    def __init__(self, app: ASGIApp, size: int = HTTP_BODIES_SIZE_MAX) -> None:
        self._app = app
        self.left = size

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Run the application, then release what the request claimed."""
        claim = scope[_KEY] = Claim(self)
        try:
            await self._app(scope, receive, send)
        finally:
            claim.release()


class Claim:
    """The memory that one request holds."""

    __slots__ = ("_budget", "_held", "is_urgent", "share")

    def __init__(self, budget: BodyBudget) -> None:
        self._budget = budget
        self._held = 0
        self.is_urgent = False
        """Whether the body has outcomes or renewals, which never wait for other requests."""
        self.share: Share | None = None

    def grow(self, size: int) -> None:
        """Extend the claim to `size` bytes. Raises: Throttled."""
        more = size - self._held
        if size <= HTTP_SMALL_BODY_SIZE or more <= 0:
            return
        if more > self._budget.left:
            raise Throttled("too many large requests are in progress; retry shortly", _RETRY_AFTER_MS)
        self._budget.left -= more
        self._held = size

    def release(self) -> None:
        """Release everything."""
        if self.share is not None:
            self.share.release()
        self._budget.left += self._held
        self._held = 0


def claim_of(request: HTTPConnection) -> Claim:
    """The request's claim."""
    return cast(Claim, request.scope[_KEY])


def share_of(request: HTTPConnection) -> Share:
    """The share of the request's body in the account for data in transit. It is released with the response."""
    claim = claim_of(request)
    if claim.share is None:
        claim.share = Share(context_of(request).broker.transit.requests)
    return claim.share
