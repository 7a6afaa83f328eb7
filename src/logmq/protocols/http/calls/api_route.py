"""The description of a call of the HTTP API, used to route, to check, to audit and to document it."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, Literal

from starlette.requests import Request
from starlette.responses import Response

from logmq.protocols.rights import Rights
from logmq.wire.http.call import Call

type Endpoint = Callable[[Request], Awaitable[Response]]


@dataclass(frozen=True, slots=True)
class ApiRoute:
    """A call with its handler, and what the broker checks and documents about it."""

    call: Call[Any]
    endpoint: Endpoint
    summary: str
    subject: str
    """Its section in the documentation."""
    rights: Rights = field(kw_only=True)
    """The required ones are checked before the handler sees the request, so that no response reveals what exists. The
    handler checks those on resources that the body names, and checks again during long requests."""
    action: str | None = None
    """Its name in the audit log, if it changes something for others."""
    reads_metadata: bool = False
    """Whether it has to see what another broker has just changed, as every call with an `action` does."""
    audited_by_handler: bool = False
    """Whether the handler audits it, because it may change nothing, or many things."""
    body_types: tuple[str, ...] = ("application/json",)
    takes_encoded_body: bool = False
    """Whether the body may have a `Content-Encoding`, which the broker never decodes."""
    answer_types: tuple[str, ...] = ("application/json",)
    headers: tuple[tuple[str, str], ...] = ()
    """The names and meanings of request headers that only this call has."""
    answer_headers: tuple[tuple[str, str], ...] = ()
    status: int = 200
    statuses: tuple[int, ...] = ()
    """Other statuses of successful answers."""
    problems: tuple[int, ...] = ()
    """Statuses of its problem documents, besides 400 for calls with inputs."""
    alias: str | None = None
    """Another path for the same call."""
    quota: Literal["produce", "fetch"] | None = None
    """The rate limit of the user that it counts against, which can lead to 429."""

    @property
    def name(self) -> str:
        """Method and path: its name in the metrics."""
        return f"{self.call.method} {self.call.path}"
