"""The front page: the web console for browsers, and for curl a list of the calls.

The console's files are built from `console/` in the sources into the directory next to this module. The names of assets
change with their content, so browsers cache them forever; the page that refers to them is requested each time. Its
content security policy allows scripts, resources and requests only from this broker: even a message that ended up in
the page as markup could do nothing.
"""

import gzip
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import BaseRoute, Route

from logmq.protocols.http.access.public_url import public_url
from logmq.protocols.http.calls.api_route import ApiRoute, Endpoint
from logmq.protocols.http.requests.negotiation import weights_of

_DIRECTORY = Path(__file__).parents[1] / "console"
_CONTENT_TYPES = {
    ".css": "text/css; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self';"
    " base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
_PAGE_HEADERS = {
    "Cache-Control": "no-cache",
    "Content-Security-Policy": _POLICY,
    "Referrer-Policy": "no-referrer",
    "Vary": "Accept, Accept-Encoding",
}
_ASSET_HEADERS = {
    "Cache-Control": "public, max-age=31536000, immutable",
    "Content-Security-Policy": _POLICY,
    "Vary": "Accept-Encoding",
}


def console_routes(routes: Iterable[ApiRoute]) -> list[BaseRoute]:
    """The routes of the console. The list for curl shows `routes`."""
    return [
        Route("/", _front_page(routes), methods=["GET"]),
        Route("/console/assets/{name}", _show_asset, methods=["GET"]),
    ]


def _front_page(routes: Iterable[ApiRoute]) -> Endpoint:
    async def endpoint(request: Request) -> Response:
        if not weights_of(request, "accept").get("text/html"):
            return PlainTextResponse(_list_of(request, routes), headers={"Vary": "Accept"})
        page = _files().get("index.html")
        if page is None:
            return PlainTextResponse(
                "The console is not built: run `make console` in the source tree. The API works without it.\n",
                status_code=503,
            )
        return _answer(request, page, _PAGE_HEADERS)

    return endpoint


async def _show_asset(request: Request) -> Response:
    file = _files().get(f"assets/{request.path_params['name']}")
    if file is None:
        # A page of an earlier version refers to it; once reloaded, it names the current files.
        return PlainTextResponse("The console has no such file; reload its page.\n", status_code=404)
    return _answer(request, file, _ASSET_HEADERS)


@dataclass(frozen=True, slots=True)
class _File:
    content_type: str
    content: bytes
    packed: bytes


@cache
def _files() -> Mapping[str, _File]:
    """All files of the console by name, read and compressed once: some 80 KB."""
    return {
        str(path.relative_to(_DIRECTORY)): _File(
            _CONTENT_TYPES[path.suffix], content := path.read_bytes(), gzip.compress(content, mtime=0)
        )
        for path in _DIRECTORY.rglob("*")
        if path.suffix in _CONTENT_TYPES
    }


def _answer(request: Request, file: _File, headers: Mapping[str, str]) -> Response:
    weights = weights_of(request, "accept-encoding")
    packed = weights.get("gzip", weights.get("*", 0)) > 0
    more = {"Content-Encoding": "gzip"} if packed else {}
    return Response(
        file.packed if packed else file.content, headers={**headers, **more, "Content-Type": file.content_type}
    )


def _list_of(request: Request, routes: Iterable[ApiRoute]) -> str:
    lines = [f"{each.call.method:<6} {each.call.path:<36} {each.summary}" for each in routes]
    base = public_url(request)
    return "\n".join(
        [
            "LogMQ over HTTP. This page in a browser is the console; /docs has these calls with their parameters.",
            "",
            *lines,
            "",
            f"Try  curl {base}/topics/greetings/records -H 'Content-Type: text/plain' -d hello",
            f"     curl '{base}/topics/greetings/records?offset=earliest'",
            "",
        ]
    )
