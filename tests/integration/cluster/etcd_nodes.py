"""An etcd of three nodes, as a cluster should have it."""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from tests.integration.cluster.processes import Process, call_etcd
from tests.support.ports import free_ports
from tests.support.waiting import attempts

COUNT = 3


class EtcdNodes:
    """Three processes; each may be killed, frozen and started again."""

    def __init__(
        self,
        directory: Path,
        hosts: Sequence[str] = ("127.0.0.1",) * COUNT,
        under: Sequence[Sequence[str]] = ((),) * COUNT,
    ) -> None:
        """Each node has a host, and a command that it is run under."""
        ports = free_ports(2 * COUNT)
        self.addresses = [f"{host}:{port}" for host, port in zip(hosts, ports[:COUNT], strict=True)]
        peers = [f"http://{host}:{port}" for host, port in zip(hosts, ports[COUNT:], strict=True)]
        all_peers = ",".join(f"node{number}={peer}" for number, peer in enumerate(peers))
        self.nodes: list[Process] = []
        for number, (host, peer) in enumerate(zip(hosts, peers, strict=True)):
            url = f"http://{self.addresses[number]}"
            command = [
                *under[number], "etcd", "--name", f"node{number}", "--data-dir", str(directory / f"node{number}"),
                "--listen-client-urls", url, "--advertise-client-urls", url, "--listen-peer-urls", peer,
                "--initial-advertise-peer-urls", peer, "--initial-cluster", all_peers, "--pre-vote",
            ]  # fmt: skip
            self.nodes.append(Process(command, directory / f"output{number}", ports[number], host))

    @property
    def address(self) -> str:
        """All of them, as in the address of a cluster."""
        return ",".join(self.addresses)

    def status(self, number: int) -> dict[str, Any]:
        """What a node says of itself. Raises: OSError."""
        return call_etcd(self.addresses[number], "maintenance/status")

    def leader(self) -> int:
        """Which of the nodes that answer leads; waits for one."""
        for _ in attempts(30, pause_s=0.05, failure="no node of etcd leads"):
            for number in range(COUNT):
                try:
                    status = self.status(number)
                except OSError:
                    continue
                if status.get("leader") == status["header"]["member_id"]:
                    return number

    def await_agreement(self) -> None:
        """Wait until all nodes name the same leader: one that was away does not count for a majority before."""
        for _ in attempts(30, pause_s=0.05, failure="the nodes of etcd do not agree who leads"):
            with suppress(OSError):
                leaders = {self.status(number).get("leader") for number in range(COUNT)}
                if len(leaders) == 1 and None not in leaders:
                    return

    def __enter__(self) -> Self:
        for node in self.nodes:
            node.launch()
        for node in self.nodes:
            node.await_port()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        for node in self.nodes:
            node.kill()
