"""The application: routes from the table, errors as problem documents, and the guard around it all."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from importlib import import_module
from typing import TYPE_CHECKING, cast

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route
from starlette.types import ASGIApp, Receive, Scope, Send

from logmq.broker.streams.table import TABLE
from logmq.errors import LogMQError
from logmq.model import TopicPartition
from logmq.protocols.http.access.guard import Guard
from logmq.protocols.http.access.sessions import SessionMiddleware
from logmq.protocols.http.access.tunnels import OpenTunnel, TunnelHandshakes
from logmq.protocols.http.calls.admission import admitted
from logmq.protocols.http.calls.api_route import ApiRoute, Endpoint
from logmq.protocols.http.calls.counting import count_unmatched, counted
from logmq.protocols.http.calls.throttling import throttled
from logmq.protocols.http.context import HttpContext
from logmq.protocols.http.problems import UNEXPECTED, answer_error, answer_problem, problem_of_status
from logmq.protocols.http.requests.body_memory import ReleasingBodies
from logmq.protocols.http.requests.paths import Paths, route_path
from logmq.protocols.http.routes import API_ROUTES, DURABLE_STREAM, OTHER_ROUTES
from logmq.wire.http.registry import is_registry_path

if TYPE_CHECKING:
    from logmq.peers.service import PeerService


def make_app(context: HttpContext, open_tunnel: OpenTunnel | None = None) -> ASGIApp:
    """The application for a broker. Without `open_tunnel`, the path of tunnels is unknown like any other."""
    app = _starlette([*_by_path(API_ROUTES, _checked), *OTHER_ROUTES])
    app.state.context = context
    if context.broker.cluster.peering is not None:
        _serve_others(app, context, context.broker.cluster.peering.service)

    guarded: ASGIApp = Paths(_sessions(ReleasingBodies(_WithRegistry(app)), context))
    if open_tunnel is not None:
        guarded = TunnelHandshakes(guarded, open_tunnel)
    return Guard(guarded, context.config)


class _WithRegistry:
    """Passes the schema registry's requests to an application of their own, which the first of them imports."""

    def __init__(self, app: Starlette) -> None:
        self._app = app
        self._registry: Starlette | None = None

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http" and is_registry_path(scope["path"]):
            await (self._registry or await self._load_registry())(scope, receive, send)
        else:
            await self._app(scope, receive, send)

    async def _load_registry(self) -> Starlette:
        module = await asyncio.to_thread(import_module, "logmq.protocols.http.registry.routes")
        if self._registry is None:
            self._registry = _starlette(_by_path(module.ROUTES, lambda route: route.endpoint))
            self._registry.state = self._app.state
        return self._registry


def _starlette(routes: Sequence[BaseRoute]) -> Starlette:
    app = Starlette(
        routes=routes,
        exception_handlers={
            LogMQError: _on_error,
            HTTPException: _on_status,
            ClientDisconnect: _on_disconnect,
            Exception: _on_unexpected,
        },
    )
    app.router.redirect_slashes = False
    app.router.default = _not_found
    return app


def _serve_others(app: Starlette, context: HttpContext, service: PeerService) -> None:
    """Answer requests forwarded by other brokers, which have made the checks. Only durable streams are forwarded."""
    from logmq.protocols.http.forwarding.forwarded import Forwarded  # noqa: PLC0415 - a lone broker does not load it

    streams = [route for route in API_ROUTES if route.call.path == DURABLE_STREAM]
    others = _starlette(_by_path(streams, lambda route: route.endpoint))
    others.state = app.state

    def is_here() -> bool:
        return context.broker.leads_all([TopicPartition(TABLE, 0)])

    Forwarded(ReleasingBodies(others), context.security, is_here).serve(service)


def _sessions(app: ASGIApp, context: HttpContext) -> SessionMiddleware:
    return SessionMiddleware(app, context.security, context.logins, context.config, context.broker.metrics.http)


def _checked(route: ApiRoute) -> Endpoint:
    """The call's endpoint, behind the checks that all calls share."""
    endpoint = route.endpoint
    for wrap in (throttled, admitted, counted):  # `counted` sees a request first
        endpoint = wrap(route, endpoint)
    return endpoint


def _by_path(routes: Iterable[ApiRoute], endpoint_of: Callable[[ApiRoute], Endpoint]) -> list[BaseRoute]:
    """One route for each path, so that a 405 response can list all supported methods."""
    by_path: dict[str, dict[str, Endpoint]] = {}
    for route in routes:
        for path in filter(None, (route.call.path, route.alias)):
            by_path.setdefault(path, {})[route.call.method] = endpoint_of(route)
    return [
        Route(route_path(path), _by_method(endpoints), methods=list(endpoints)) for path, endpoints in by_path.items()
    ]


def _by_method(endpoints: Mapping[str, Endpoint]) -> Endpoint:
    if len(endpoints) == 1:
        return next(iter(endpoints.values()))

    async def endpoint(request: Request) -> Response:
        return await endpoints["GET" if request.method == "HEAD" else request.method](request)

    return endpoint


async def _not_found(scope: Scope, receive: Receive, send: Send) -> None:
    """Answer a request or WebSocket for which there is no route."""
    if scope["type"] == "websocket":
        await answer_problem(problem_of_status(HTTPException(404)))(scope, receive, send)
        return
    raise HTTPException(404)


async def _on_error(request: Request, error: Exception) -> Response:
    return answer_error(cast(LogMQError, error), request.scope["path"])


async def _on_status(request: Request, error: Exception) -> Response:
    """Answer a request for an unknown path, or with a method that it does not take. OPTIONS asks for the methods."""
    status = cast(HTTPException, error)
    allowed = sorted({"OPTIONS", *(status.headers or {}).get("Allow", "OPTIONS").split(", ")})
    if request.method == "OPTIONS" and (status.status_code == _NOT_ALLOWED or request.scope["path"] == "*"):
        return Response(status_code=204, headers={"Allow": ", ".join(allowed)})
    headers = {"Allow": ", ".join(allowed)} if status.status_code == _NOT_ALLOWED else None
    problem = problem_of_status(status)
    count_unmatched(request, problem)
    return answer_problem(problem, headers, request.scope["path"])


async def _on_disconnect(_: Request, __: Exception) -> Response:
    return Response(status_code=_CLIENT_GONE)


async def _on_unexpected(request: Request, _: Exception) -> Response:
    """The error propagates to uvicorn, which logs it."""
    return answer_problem(UNEXPECTED, path=request.scope["path"])


_NOT_ALLOWED = 405
_CLIENT_GONE = 499
"""The client has disconnected and never sees this status; the number is nginx's."""
