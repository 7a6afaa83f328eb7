"""The four kinds of log behind one blocking interface, so that each test is written once."""

import asyncio
import inspect
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest

import logmq

KINDS = ("Client", "AsyncClient", "Broker", "Broker.aio")
KIND_PARAMETERS = ["Client", "Broker.aio", *(pytest.param(kind, marks=pytest.mark.release) for kind in KINDS[1:3])]
"""The two that CI runs cover blocking and asynchronous calls, and a remote and an embedded broker."""


@contextmanager
def opened(kind: str, broker: logmq.Broker | None, address: str, **options: Any) -> Iterator[Any]:
    """A log of this kind: a client of `address`, or `broker` itself."""
    with ExitStack() as stack:
        if kind == "Broker":
            yield broker
        elif kind == "Client":
            yield stack.enter_context(logmq.Client(address, **options))
        elif kind == "AsyncClient":
            yield stack.enter_context(Awaited(logmq.AsyncClient(address, **options), stack.enter_context(_loop())))
        else:
            yield Awaited(broker.aio, stack.enter_context(_loop()))


@contextmanager
def _loop() -> Iterator[asyncio.AbstractEventLoop]:
    """The loop of an `asyncio.run` on another thread."""
    started: list[Any] = []
    is_running = threading.Event()

    async def main() -> None:
        started.extend([asyncio.get_running_loop(), asyncio.Event()])
        is_running.set()
        await started[1].wait()

    thread = threading.Thread(target=asyncio.run, args=(main(),))
    thread.start()
    is_running.wait()
    try:
        yield started[0]
    finally:
        started[0].call_soon_threadsafe(started[1].set)
        thread.join()


class Awaited:
    """An object of the asynchronous API, whose calls run on an event loop while the caller waits."""

    def __init__(self, inner: Any, loop: asyncio.AbstractEventLoop) -> None:
        self._inner = inner
        self._loop = loop

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._inner, name)
        return (lambda *args, **named: self._call(found, *args, **named)) if callable(found) else found

    def __enter__(self) -> Awaited:
        self._call(self._inner.__aenter__)
        return self

    def __exit__(self, *error: object) -> Any:
        return self._call(self._inner.__aexit__, *error)

    def __iter__(self) -> Awaited:
        return self

    def __next__(self) -> Any:
        if (item := self._call(anext, self._inner, None)) is None:
            raise StopIteration
        return item

    def _call(self, function: Callable[..., Any], *args: Any, **named: Any) -> Any:
        async def call() -> Any:
            result = function(*[one._inner if isinstance(one, Awaited) else one for one in args], **named)
            return await result if inspect.isawaitable(result) else result

        result = asyncio.run_coroutine_threadsafe(call(), self._loop).result()
        return [self._wrapped(one) for one in result] if type(result) is list else self._wrapped(result)

    def _wrapped(self, result: Any) -> Any:
        modules = {"logmq.api.async_client", "logmq.api.async_topic", "logmq.api.jobs.asynchronous"}
        is_asynchronous = type(result).__module__ in modules
        return Awaited(result, self._loop) if is_asynchronous else result
