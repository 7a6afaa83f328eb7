"""The API's own documentation: for programs, and for people."""

import asyncio
import hashlib
from collections.abc import Iterable
from dataclasses import dataclass
from html import escape
from pathlib import Path

import msgspec
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from logmq.protocols.http.access.public_url import prefix_of, public_url
from logmq.protocols.http.calls.api_route import ApiRoute
from logmq.protocols.http.requests.bodies import JSON
from logmq.protocols.http.requests.negotiation import etag_matches

_STYLE = Path(__file__).parents[1] / "description" / "manual.css"
_SERVER = b'"servers":[{"url":"%b/"'
_POLICY = (
    "default-src 'none'; style-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'none';"
    " frame-ancestors 'none'"
)


def document_routes(routes: Iterable[ApiRoute]) -> list[BaseRoute]:
    """The routes of the documentation of these calls."""
    documents = Documents(tuple(routes))
    return [
        Route("/openapi.json", documents.show_openapi, methods=["GET"]),
        Route("/docs", documents.show_manual, methods=["GET"]),
        Route("/docs/style.css", documents.show_style, methods=["GET"]),
    ]


@dataclass(frozen=True, slots=True)
class _Texts:
    openapi: bytes
    manual: str
    base: str
    """The placeholder for the broker's URL in `manual`."""
    style: bytes


class Documents:
    """Generates the documents at the first request, in a thread: it takes a tenth of a second."""

    def __init__(self, routes: tuple[ApiRoute, ...]) -> None:
        self._routes = routes
        self._texts: _Texts | None = None

    async def show_openapi(self, request: Request) -> Response:
        """The OpenAPI document."""
        document = (await self._made()).openapi.replace(_SERVER % b"", _SERVER % prefix_of(request).encode(), 1)
        return _answer(request, document, JSON)

    async def show_manual(self, request: Request) -> Response:
        """The documentation of the API as an HTML page."""
        texts = await self._made()
        page = texts.manual.replace(texts.base, escape(public_url(request)))
        return _answer(request, page.encode(), "text/html; charset=utf-8")

    async def show_style(self, request: Request) -> Response:
        """The page's style sheet."""
        return _answer(request, (await self._made()).style, "text/css; charset=utf-8")

    async def _made(self) -> _Texts:
        if self._texts is None:
            self._texts = await asyncio.to_thread(self._make)
        return self._texts

    def _make(self) -> _Texts:
        # Most brokers never need these.
        from logmq.protocols.http.description.manual import BASE, manual_of  # noqa: PLC0415
        from logmq.protocols.http.description.openapi import openapi_of  # noqa: PLC0415

        document = openapi_of(self._routes)
        return _Texts(msgspec.json.encode(document), manual_of(document), BASE, _STYLE.read_bytes())


def _answer(request: Request, content: bytes, content_type: str) -> Response:
    """The content, or 304 if the client already has it."""
    tag = f'"{hashlib.sha256(content).hexdigest()[:32]}"'
    headers = {"ETag": tag, "Cache-Control": "no-cache"}
    if etag_matches(request, tag):
        return Response(status_code=304, headers=headers)
    headers |= {"Content-Type": content_type, "Content-Security-Policy": _POLICY, "Referrer-Policy": "no-referrer"}
    return Response(content, headers=headers)
