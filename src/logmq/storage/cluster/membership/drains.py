"""Draining a broker: a key says that it should lead nothing, and the brokers act on that by themselves.

The broker hands its lanes over and continues without any. The key stays until the drain is undone or the broker has
stopped, so an interrupted command changes nothing: the drain continues, and can be undone.
"""

import asyncio
from collections.abc import Callable

from logmq.errors import StartupError
from logmq.storage.cluster.formats import BROKERS, DRAINS
from logmq.storage.cluster.metadata.view import ClusterView, look
from logmq.storage.cluster.services.services import KVStore

_POLL_S = 0.1


def find_broker(view: ClusterView, name: str) -> str:
    """The incarnation of a living broker, found by its id, its address, or the start of its incarnation.

    Raises: StartupError: no broker matches, or several do.
    """
    found = [
        incarnation
        for incarnation, one in view.brokers.items()
        if name in (str(one.node.node_id), f"{one.node.host}:{one.node.port}", incarnation)
    ] or [incarnation for incarnation in view.brokers if incarnation.startswith(name)]
    if len(found) == 1:
        return found[0]
    there = ", ".join(f"{one.node.node_id} ({one.node.host}:{one.node.port})" for one in view.brokers.values())
    raise StartupError(f"{len(found) or 'no'} brokers match {name!r}; running brokers: {there or 'none'}")


async def drain(kv: KVStore, name: str) -> str:
    """Begin to drain a broker; returns its incarnation. Raises: StartupError, OutcomeUnknown."""
    view = await look(kv)
    broker = find_broker(view, name)
    if not view.brokers.keys() - view.drained - {broker}:
        raise StartupError(f"no other broker can take the lanes of {name}: start one, or undo another drain")
    if await kv.commit({BROKERS + broker: view.brokers[broker].revision}, {DRAINS + broker: b""}) is None:
        raise StartupError(f"broker {name} stopped before the drain could begin")
    return broker


async def undo(kv: KVStore, name: str) -> str:
    """Undo a drain; the broker gets its lanes back by itself. Raises: StartupError, OutcomeUnknown."""
    broker = find_broker(await look(kv), name)
    await kv.commit({}, {}, [DRAINS + broker])
    return broker


async def wait_until_drained(kv: KVStore, broker: str, report: Callable[[int], None]) -> None:
    """Return when the broker leads nothing; `report` is called with the number of lanes it still leads, at each change.

    Raises: StartupError: the drain was undone. OutcomeUnknown.
    """
    before = -1
    while True:
        view = await look(kv)
        left = sum(owner == broker for owner in view.owners.values())
        if left != before:
            report(left)
        before = left
        if not left:
            return
        if broker in view.brokers and broker not in view.drained:
            raise StartupError(f"the drain was undone; the broker still leads {left} lanes")
        await asyncio.sleep(_POLL_S)
