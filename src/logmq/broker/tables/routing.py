"""Remote procedure calls between brokers, declared by decorating a method.

    @routed("groups.delete", once=True)
    async def delete(self, name: str) -> None: ...

A `routed` method runs on the broker that coordinates its first argument, whichever broker it is called on. A `served`
method runs where it is called, and other brokers can call it through their `Router`.

The signature is the wire format. The request is a MessagePack array of the arguments. The response is the result itself
if that is a Struct, an empty array for None, and otherwise an array with the result. So a parameter may be added at the
end, with a default, and brokers of different versions still understand each other. Errors keep their class.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from functools import cached_property, wraps
from typing import TYPE_CHECKING, Any, Concatenate, Protocol, cast, get_type_hints

import msgspec

from logmq.errors import LogMQError
from logmq.limits import PEER_CALL_TIME_MAX_S
from logmq.storage.engine import ClusterTools, Membership, Node
from logmq.values.signatures import signature_of

if TYPE_CHECKING:
    from logmq.broker.tables.coordinators import Coordinators
    from logmq.peers.link import Procedure
    from logmq.peers.peers import PeerClient
    from logmq.peers.routes import Routes
    from logmq.peers.service import PeerService


class Feature(Protocol):
    """An object with routed methods."""

    @property
    def coordinators(self) -> Coordinators[Any]:
        """They know the partition of a key, and the router."""
        ...


_RPC = "_rpc"
"""The attribute in which a decorated method keeps its `_Rpc`."""


def served[M: Callable[..., Any]](name: str) -> Callable[[M], M]:
    """Let other brokers call this coroutine method under `name`, once its object is passed to `Router.serve`."""

    def decorate(method: M) -> M:
        setattr(method, _RPC, _Rpc(name, method))
        return method

    return decorate


def routed[F: Feature, **P, T](
    name: str, *, once: bool = False, key: Callable[[Any], str | int] = lambda first: first
) -> Callable[
    [Callable[Concatenate[F, P], Coroutine[Any, Any, T]]], Callable[Concatenate[F, P], Coroutine[Any, Any, T]]
]:
    """Run this method on the coordinator of its first argument, or of what `key` makes of that.

    The call waits while the partition has no leader, and is repeated if its outcome is unknown, unless `once` is set.
    It also raises NotLeader, NotCoordinator, CoordinatorLoading and Unavailable.
    """

    def decorate(method: Callable[..., Coroutine[Any, Any, T]]) -> Callable[..., Coroutine[Any, Any, T]]:
        rpc = _Rpc(name, method)

        @wraps(method)
        def call(self: F, /, *arguments: Any, **named: Any) -> Coroutine[Any, Any, T]:
            """Call the method directly on a single broker, and in a cluster on the broker that leads its table."""
            router = self.coordinators.router
            return method(self, *arguments, **named) if router is None else route(self, router, *arguments, **named)

        async def route(self: F, router: Router, first: Any, /, *arguments: Any, **named: Any) -> T:
            def here() -> Awaitable[T]:
                return method(self, first, *arguments, **named)

            request = rpc.procedure.request(first, *arguments, **named)
            partition = self.coordinators.partition_of(key(first))
            return await router.at_leader(partition, here, lambda node: router.send(node, rpc, request), once=once)

        setattr(call, _RPC, rpc)
        return call

    return decorate


class _Rpc:
    """The wire format of a method. It is derived on first use, so a single broker never pays for it."""

    def __init__(self, name: str, method: Callable[..., Any]) -> None:
        self._name = name
        self.method = method

    @cached_property
    def procedure(self) -> Procedure[Any, Any]:
        from logmq.peers.link import Procedure  # noqa: PLC0415 - a single broker does not load it

        hints = get_type_hints(self.method)
        parameters = list(signature_of(self.method).parameters.values())[1:]
        fields: list[Any] = [
            (one.name, hints[one.name]) if one.default is one.empty else (one.name, hints[one.name], one.default)
            for one in parameters
        ]
        result = hints["return"]
        if not (inspect.isclass(result) and issubclass(result, msgspec.Struct)):
            wrapped = [] if result is type(None) else [("result", result)]
            result = msgspec.defstruct("Response", wrapped, bases=(_Wrapped,))
        return Procedure(self._name, msgspec.defstruct("Request", fields, array_like=True), result)

    def response_of(self, result: Any) -> Any:
        kind = self.procedure.response
        if not issubclass(kind, _Wrapped):
            return result
        return kind(result) if kind.__struct_fields__ else kind()

    def result_of(self, response: Any) -> Any:
        return getattr(response, "result", None) if isinstance(response, _Wrapped) else response


class _Wrapped(msgspec.Struct, array_like=True):
    """The response of a method whose result is no Struct."""


class Peering(msgspec.Struct, frozen=True):
    """Sends requests to other brokers, and answers theirs."""

    peer_client: PeerClient
    service: PeerService
    tools: ClusterTools | None = None
    """For operators who can reach the brokers, but not their database or etcd."""


class Router:
    """Calls methods on other brokers, and answers their calls. Not thread-safe."""

    def __init__(self, membership: Membership, routes: Routes, peering: Peering) -> None:
        self.membership = membership
        self.at_leader = routes.ask_leader
        self.leaders_changed = routes.changed
        self._peering = peering

    def serve(self, feature: object) -> None:
        """Answer calls of the routed and served methods of this object."""
        for method in vars(type(feature)).values():
            if isinstance(rpc := getattr(method, _RPC, None), _Rpc):
                self._serve(feature, rpc)

    def _serve(self, feature: object, rpc: _Rpc) -> None:
        from logmq.peers.service import Reply  # noqa: PLC0415 - a single broker does not load it

        async def answer(request: Any, _body: bytes) -> Reply:
            return Reply(rpc.response_of(await rpc.method(feature, **msgspec.structs.asdict(request))))

        self._peering.service.serve(rpc.procedure, answer)

    async def send(self, node: Node, rpc: _Rpc, request: Any) -> Any:
        """The result of a method on another broker. Raises: PeerUnreachable, Unavailable, and what it raises."""
        return rpc.result_of((await self._peering.peer_client.ask(node, rpc.procedure, request)).fields)

    async def call[T](self, node: Node, method: Callable[..., Awaitable[T]], *arguments: Any) -> T:
        """Call a served method on one broker, which may be this one. Raises: as `send`."""
        if node == self.membership.node:
            return await method(*arguments)
        rpc: _Rpc = getattr(method, _RPC)
        return cast(T, await self.send(node, rpc, rpc.procedure.request(*arguments)))

    async def call_others[T](
        self, method: Callable[..., Awaitable[T]], *arguments: Any, timeout_s: float = PEER_CALL_TIME_MAX_S
    ) -> list[T]:
        """Call a served method on all other brokers. Returns the results of those that answered without an error."""

        async def call(node: Node) -> list[T]:
            try:
                async with asyncio.timeout(timeout_s):
                    return [await self.call(node, method, *arguments)]
            except LogMQError, TimeoutError:
                return []

        others = [node for node in self.membership.nodes() if node != self.membership.node]
        return [result for results in await asyncio.gather(*map(call, others)) for result in results]
