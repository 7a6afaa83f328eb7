"""The connections between the brokers of a simulated cluster, as far as they show whether a broker is alive."""

import asyncio

from logmq.errors import PeerUnreachable
from logmq.limits import PEER_CONNECT_TIME_MAX_S
from logmq.storage.engine import Node

_ROUND_TRIP_S = 0.001


class Network:
    """Which brokers listen, and which pairs of machines a firewall separates. A broker's host is its incarnation."""

    def __init__(self) -> None:
        self._machines: dict[str, int] = {}
        """The machine of each broker that listens."""
        self._rules: dict[tuple[int, int], type[OSError]] = {}
        """The error of a connection from one machine to another."""
        self._changed = asyncio.Event()

    def listen(self, incarnation: str, machine: int) -> None:
        self._machines[incarnation] = machine

    def close(self, incarnation: str) -> None:
        """The process has ended."""
        self._machines.pop(incarnation, None)
        self._break_connections()

    def block(self, caller: int, called: int, error: type[OSError] = ConnectionRefusedError) -> None:
        """Refuse the connections in one direction, or with TimeoutError drop their packets."""
        self._rules[caller, called] = error
        self._break_connections()

    def heal(self) -> None:
        self._rules.clear()

    def _break_connections(self) -> None:
        self._changed.set()
        self._changed = asyncio.Event()

    async def stay_connected(self, caller: int, node: Node) -> None:
        """Raises: PeerUnreachable, as soon as no connection is possible."""
        while node.host in self._machines and (caller, self._machines[node.host]) not in self._rules:
            await self._changed.wait()
        error = self._rules.get((caller, self._machines.get(node.host, -1)), ConnectionRefusedError)
        await asyncio.sleep(PEER_CONNECT_TIME_MAX_S if error is TimeoutError else _ROUND_TRIP_S)
        raise PeerUnreachable(node.node_id, error.__name__) from error()


class Connections:
    """One machine's connections, for `Liveness`."""

    def __init__(self, network: Network, machine: int) -> None:
        self._network = network
        self._machine = machine

    async def wait_for_disconnect(self, node: Node) -> None:
        await self._network.stay_connected(self._machine, node)

    def disconnect(self, node: Node) -> None:
        """No calls are made on these connections."""
